//! [`TrustCheck`]: a connection ends when its peer is no longer trusted (`docs/protocol.md`
//! §5.13.6), and is replaced when it could be protected better (§2.10.4).

use std::sync::Arc;

use chinwag_core::time::Now;

use super::handle::Link;
use crate::base::runtime::Stream;
use crate::base::secure::Security;

/// Repeats the check of a handshake whenever the node's trust has changed.
pub(super) struct TrustCheck {
    security: Arc<Security>,
    /// The changes that the last check has seen.
    changes: u64,
    /// Cleared once it is certain that no better connection has to take this one's place.
    may_upgrade: bool,
}

impl TrustCheck {
    /// Must be called before the handshake is set up, so that no change is missed.
    pub(super) fn new(security: Arc<Security>) -> Self {
        Self { changes: security.trust_changes(), security, may_upgrade: true }
    }

    /// Only the dialler decides. It knows how it would dial next, so this cannot repeat.
    fn upgrade(&mut self, now: Now, link: &Link, stream: &dyn Stream) {
        let Some(peer) = link.peer().filter(|_| self.may_upgrade) else { return };
        let can_upgrade = link.target.and_then(|_| self.security.can_upgrade(stream, peer.id));
        self.may_upgrade = can_upgrade == Some(false);
        if can_upgrade == Some(true) {
            link.go_away(now);
        }
    }

    /// Shuts the peer out if it would not be let in now. Must be called between each read, of
    /// `received` bytes, and their handling.
    pub(super) fn run(&mut self, now: Now, link: &Link, stream: &dyn Stream, received: usize) {
        self.upgrade(now, link, stream);
        let changes = self.security.trust_changes();
        let is_handshaking = received == 0 && link.peer().is_none();
        if changes == self.changes || is_handshaking {
            return;
        }
        self.changes = changes;
        if !self.security.trusts(stream, link.target.is_some()) {
            link.state.lock().machine.shut_out(now);
            link.retire();
            tracing::debug!(
                target: "chinwag::link",
                link = link.key, "closing, because the peer is no longer trusted"
            );
        }
    }
}
