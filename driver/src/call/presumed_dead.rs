//! The members that are *presumed dead*: they were declared dead for not answering. A guest may
//! still reach them, if only the source of its view has lost them (`docs/protocol.md` §5.15.8).

use chinwag_core::__driver::guest::sources::silent_members as presumed_dead;
use chinwag_core::membership::{Destination, Snapshot};
use chinwag_core::time::Now;

use super::target::Target;

impl Target {
    /// If this node is a guest and the peer is presumed dead, dials the peer in the background. The
    /// dial names only the address, so calls to the peer's id do not wait for it. They fail at once
    /// until the peer has answered.
    pub(super) fn dial_if_presumed_dead(&self, now: Now, view: &Snapshot) {
        if self.shared.node.is_guest
            && let Some(member) = presumed_dead(view).find(|member| member.id == self.peer)
        {
            self.shared.links.dial_if_due(now, Destination::new(member.addr, None));
        }
    }
}
