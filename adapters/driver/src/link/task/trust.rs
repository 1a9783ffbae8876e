//! [`TrustCheck`]: a connection ends when its peer is no longer trusted (`docs/protocol.md`
//! §5.13.6). It is replaced when the node has a new key or certificate (§5.13.5), and when it could
//! be protected better (§2.10.4).

use std::sync::Arc;
use std::time::Duration;

use chinwag_core::time::{Instant, Now};

use crate::base::runtime::Stream;
use crate::base::secure::Security;
use crate::link::handle::Link;

/// The time after which a peer is checked again although nothing has changed, since certificates
/// expire. A check takes about 0.1 ms, and an idle connection carries a keepalive this often.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// Repeats the check of a handshake whenever the node's trust has changed.
pub(super) struct TrustCheck {
    security: Arc<Security>,
    /// The changes that the last check has seen.
    changes: u64,
    /// When the next check is due without a change; `None` until the peer has said something.
    due_at: Option<Instant>,
    /// The renewals that the connection has seen.
    renewals: u64,
    /// Cleared once it is certain that no better connection has to take this one's place.
    may_upgrade: bool,
    is_shut_out: bool,
}

impl TrustCheck {
    /// Must be called before the handshake is set up, so that no change is missed.
    pub(super) fn new(security: Arc<Security>) -> Self {
        let (changes, renewals) = (security.trust_changes(), security.renewals());
        Self { security, changes, due_at: None, renewals, may_upgrade: true, is_shut_out: false }
    }

    /// Shuts the peer out if it would not be let in now. Must be called between each read, of
    /// `received` bytes, and their handling.
    pub(super) fn run(&mut self, now: Now, link: &Link, stream: &dyn Stream, received: usize) {
        let is_handshaking = received == 0 && link.peer().is_none();
        if is_handshaking || self.is_shut_out {
            return;
        }
        self.upgrade(now, link, stream);
        self.renew(now, link);
        let changes = self.security.trust_changes();
        let due_at = *self.due_at.get_or_insert(now.mono + CHECK_INTERVAL);
        if changes == self.changes && now.mono < due_at {
            return;
        }
        (self.changes, self.due_at) = (changes, Some(now.mono + CHECK_INTERVAL));
        if let Err(why) = self.security.check_again(stream, link.target.is_some()) {
            self.is_shut_out = true;
            link.state.lock().machine.shut_out_for(now, why);
            link.retire();
            tracing::debug!(target: "chinwag::link", link = link.key, "closing, because {why}");
        }
    }

    /// Only the dialler decides. It knows how it would dial next, so this cannot repeat.
    fn upgrade(&mut self, now: Now, link: &Link, stream: &dyn Stream) {
        let Some(peer) = link.peer().filter(|_| self.may_upgrade) else { return };
        let can_upgrade = link.target.and_then(|_| self.security.can_upgrade(stream, peer.id));
        self.may_upgrade = can_upgrade == Some(false);
        if can_upgrade == Some(true) {
            link.give_way(now);
        }
    }

    /// Waits for the peer's hello, because going away sooner would drop what waits for it.
    fn renew(&mut self, now: Now, link: &Link) {
        let renewals = self.security.renewals();
        if renewals != self.renewals && link.peer().is_some() {
            self.renewals = renewals;
            link.give_way(now);
        }
    }
}
