//! The dead members that a guest may still reach, because only the source of its view has lost them
//! (`docs/protocol.md` §5.15.8).

use chinwag_core::guest::sources::silent_members;
use chinwag_core::membership::{Destination, Snapshot};
use chinwag_core::time::Now;

use super::target::Target;

impl Target {
    /// If this node is a guest and the peer was declared dead for not answering, dials the peer in
    /// the background. The dial names only the address, so calls to the peer's id do not wait for
    /// it. They fail at once until the peer has answered.
    pub(super) fn dial_if_silent(&self, now: Now, view: &Snapshot) {
        if self.shared.node.is_guest
            && let Some(member) = silent_members(view).find(|member| member.id == self.peer)
        {
            self.shared.links.dial_if_due(now, Destination::new(member.addr, None));
        }
    }
}
