//! Handles the refusal of a call for want of a method, and the arrival of a *notice*
//! (`docs/protocol.md` §5.5.9).
//!
//! A notice is an empty request that says that its sender has added a service. The receiver then
//! forgets its *records* of that member: that it has lacked the service, or one of its methods.

use chinwag_core::id::{NodeId, fnv1a};
use chinwag_core::rpc::Fingerprint;
use chinwag_core::time::Instant;

use crate::balance::balancer::Lacking;
use crate::base::sync::lock;
use crate::serve::refused_callers::Recipient;
use crate::shared::Shared;

/// The method that a notice names, beside the service that was added.
pub(crate) const NOTICE_METHOD: &str = "chinwag.service-added";

/// The fingerprint that marks a request as a notice. No handler has it.
pub(crate) const NOTICE_FINGERPRINT: Fingerprint =
    Fingerprint::new(fnv1a(NOTICE_METHOD.as_bytes()));

impl Shared {
    /// Records that `caller` must get a notice when this node adds `service`.
    pub(super) fn owe_notice(&self, caller: Recipient, service: &str) {
        let view = self.view.members();
        let mut refused_callers = lock(&self.refused_callers);
        refused_callers.make_room(view.version(), |id| view.get(id).is_some());
        refused_callers.insert(caller, service);
    }

    /// Handles the news that `member`, which may be this node, has added `service`.
    pub(crate) fn handle_notice(&self, now: Instant, member: NodeId, service: &str) {
        // A peer chooses the name, so it must not create an entry.
        if let Some(calls) = self.balanced.get(service) {
            self.forget_records(now, member, &calls.lacking);
        }
        self.subscriptions.handle_notice(member, service);
    }

    /// Returns whether this node is a guest that needs its connection to `member` for a notice.
    pub(super) fn awaits_notice(&self, member: NodeId) -> bool {
        self.node.is_guest
            && self.balanced.values().any(|calls| calls.lacking.has_record_of(member))
    }

    /// Handles the end of a connection to `member`. If this node is a guest, no notice can come for
    /// the refusals on that connection, so it asks the member again.
    pub(super) fn stop_awaiting_notices(&self, member: NodeId) {
        if !self.node.is_guest {
            return;
        }

        let now = self.node.runtime.now().mono;
        for calls in self.balanced.values() {
            self.forget_records(now, member, &calls.lacking);
        }
    }

    fn forget_records(&self, now: Instant, member: NodeId, lacking: &Lacking) {
        let view = self.view.members();
        lacking.handle_view(view.version(), |id| view.get(id).map(|member| member.epoch));
        if view.get(member).is_some() {
            lacking.forget(now, member);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_notice_is_named_as_in_75c9c8e8() {
        assert_eq!(NOTICE_METHOD, "chinwag.service-added");
        assert_eq!(NOTICE_FINGERPRINT.get(), 0x1a18_0014_b447_8d2c);
    }
}
