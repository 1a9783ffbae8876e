//! [`TrustCheck`]: closes a connection whose peer is no longer trusted (`docs/protocol.md`
//! §5.13.6). It also replaces the connection when the node has a new key or certificate (§5.13.5),
//! or when a new connection would be better protected (§2.10.4).

use std::sync::Arc;
use std::time::Duration;

use chinwag_core::__driver::ConnectionExt;
use chinwag_core::rpc::Distrust;
use chinwag_core::time::{Instant, Now};

use crate::base::runtime::Stream;
use crate::link::handle::Link;
use crate::secure::Security;

/// The time after which a peer is checked again although nothing has changed, since certificates
/// expire. A check takes about 0.1 ms, and an idle connection carries a keepalive this often.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// The state for repeating the handshake's check of one peer: whenever the node's trusted keys or
/// certificates change, and every `CHECK_INTERVAL`.
pub(super) struct TrustCheck {
    security: Arc<Security>,
    /// The value of `Security::trust_changes` at the last check. A different value triggers a
    /// check.
    changes: u64,
    /// The time of the next periodic check; `None` until the peer has sent its first bytes.
    due_at: Option<Instant>,
    /// The last seen value of `Security::renewals`. A different value means that the node has a new
    /// key or certificate, so the connection must be replaced.
    renewals: u64,
    /// Whether the node has had a new key or certificate since this connection's handshake.
    is_outdated: bool,
    /// Whether a better protected connection may still have to replace this one.
    may_upgrade: bool,
    is_shut_out: bool,
}

impl TrustCheck {
    /// Creates the check for one connection. Call it before the handshake is set up, so that no
    /// change of trust is missed.
    pub(super) fn new(security: Arc<Security>) -> Self {
        let changes = security.trust_changes();
        let renewals = security.renewals();
        Self {
            security,
            changes,
            due_at: None,
            renewals,
            is_outdated: false,
            may_upgrade: true,
            is_shut_out: false,
        }
    }

    /// Checks the peer again if that is due, and stops accepting its calls and gossip if it is no
    /// longer trusted. Also replaces a connection with outdated security. Call it after each read,
    /// of `received` bytes, and before those bytes are handled.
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
        self.changes = changes;
        self.due_at = Some(now.mono + CHECK_INTERVAL);

        if let Err(why) = self.security.check_again(stream, link.target.is_some()) {
            // Open calls get `drain_timeout` to end, and no others begin (docs/protocol.md §5.9.6).
            self.is_shut_out = true;
            link.state.lock().machine.shut_out_for(now, why);
            link.retire();
            tracing::debug!(target: "chinwag::link", link = link.key, "closing, because {why}");
        }
    }

    /// Checks whether a member has closed `link` because this node's current certificate is
    /// revoked, and records that. The node would otherwise learn of it only from its next dial.
    pub(super) fn hear_go_away(&self, now: Now, link: &Link) {
        let is_revoked = link.state.lock().machine.shut_out_by_peer() == Some(Distrust::Revoked);
        if is_revoked && !self.is_outdated && link.peer().is_some_and(|peer| !peer.is_guest) {
            self.security.note_revoked(now);
        }
    }

    /// Replaces the connection if a new one would be better protected. Only the side that dialled
    /// decides. It knows how it would dial next, so replacements cannot loop.
    fn upgrade(&mut self, now: Now, link: &Link, stream: &dyn Stream) {
        let Some(peer) = link.peer() else { return };
        if !self.may_upgrade {
            return;
        }

        // `None` means that this side will never upgrade the connection, so it stops asking.
        let has_dialled = link.target.is_some();
        let can_upgrade =
            if has_dialled { self.security.can_upgrade(stream, peer.id) } else { None };
        self.may_upgrade = can_upgrade == Some(false);
        if can_upgrade == Some(true) {
            link.give_way(now);
        }
    }

    /// Replaces the connection if the node has a new key or certificate. It waits for the peer's
    /// hello first, because going away sooner would drop the output queued until then.
    fn renew(&mut self, now: Now, link: &Link) {
        let renewals = self.security.renewals();
        if renewals != self.renewals && link.peer().is_some() {
            self.renewals = renewals;
            self.is_outdated = true;
            link.give_way(now);
        }
    }
}
