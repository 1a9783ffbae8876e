//! [`Entry`]: the table's record of one connection, and the rule that chooses between two
//! connections to one peer (`docs/protocol.md` §4.9.5).

use core::net::SocketAddr;

use super::action::ConnectionId;
use super::limits::DIALS_CROSS_WITHIN;
use super::strangers::Host;
use crate::id::{Epoch, NodeId};
use crate::membership::{Destination, StreamPeer};
use crate::time::Instant;

/// The run (process lifetime) that membership has as a live member.
#[derive(Clone, Copy, Debug)]
pub(super) struct HeldRun {
    pub(super) epoch: Epoch,
    /// The address that the run advertises.
    pub(super) addr: SocketAddr,
}

#[derive(Clone, Debug)]
pub(super) struct Entry {
    pub(super) id: ConnectionId,
    /// The destination that was dialled, or `None` for an accepted connection.
    pub(super) target: Option<Destination>,
    /// The remote address of an accepted connection, if known.
    pub(super) from: Option<SocketAddr>,
    /// The peer's id, epoch and address from its hello, or `None` until the hello arrives.
    pub(super) peer: Option<StreamPeer>,
    /// The member whose calls may be routed over this connection. `None` while that is unknown, and
    /// for a guest (a caller that is not a member).
    pub(super) member: Option<NodeId>,
    /// The id in the peer's certificate, if that is a guest's.
    pub(super) guest: Option<NodeId>,
    /// Whether the connection still takes new calls.
    pub(super) is_usable: bool,
    /// The time from which the connection counts as working, so that its end causes no dial backoff
    /// (docs/protocol.md §5.9.7).
    pub(super) has_worked_at: Instant,
    /// Whether the dial backoff has recorded that this connection worked, or that it ended too
    /// soon. The flag prevents counting it twice.
    pub(super) is_judged: bool,
    /// The time at which the peer's hello arrived.
    pub(super) greeted_at: Option<Instant>,
}

impl Entry {
    pub(super) fn epoch(&self) -> Option<Epoch> {
        self.peer.map(|peer| peer.epoch)
    }

    /// Returns the peer's hello, unless the peer is a guest or a dial has reached the wrong node.
    pub(super) fn member_peer(&self) -> Option<StreamPeer> {
        self.member.and(self.peer)
    }

    pub(super) fn host(&self) -> Option<Host> {
        self.from.map(|addr| Host::of(addr.ip()))
    }

    /// Returns the destination of a dial whose peer has sent no hello yet.
    pub(super) fn pending_target(&self) -> Option<Destination> {
        if self.peer.is_none() { self.target } else { None }
    }

    /// Returns whether the peer's hello has named `epoch`, or is yet to arrive.
    pub(super) fn may_have_epoch(&self, epoch: Epoch) -> bool {
        self.epoch().is_none_or(|peer_epoch| peer_epoch == epoch)
    }

    /// Returns whether the peer may be the run `held`. An accepted connection must also come from
    /// that run's host, because an impostor can copy a hello but not the address.
    pub(super) fn leads_to(&self, held: &HeldRun) -> bool {
        self.may_have_epoch(held.epoch)
            && self.host().is_none_or(|host| host == Host::of(held.addr.ip()))
    }

    /// Returns whether this connection should replace `rival`, another one to the same peer. The
    /// first rule that applies decides:
    ///
    /// 1. A pending dial loses if the other connection's hello names a different address.
    /// 2. The connection to the later run (process lifetime) of the peer wins.
    /// 3. If the hellos are over `DIALS_CROSS_WITHIN` apart, the newer connection wins.
    /// 4. The connection dialled by the lower node id wins, so both ends choose alike.
    /// 5. The newer connection wins, because a node redials only when the old one is useless.
    pub(super) fn supersedes(&self, rival: &Self, local: NodeId) -> bool {
        if self.misses(rival) || rival.misses(self) {
            return rival.misses(self);
        }

        // If two dials were not simultaneous, the second was made because the first is useless.
        let hellos = self.greeted_at.zip(rival.greeted_at);
        let are_apart = hellos.is_some_and(|(a, b)| a.max(b).since(a.min(b)) > DIALS_CROSS_WITHIN);

        let our_dialer = self.dialer(local);
        let their_dialer = rival.dialer(local);
        match (self.epoch(), rival.epoch()) {
            (Some(ours), Some(theirs)) if ours != theirs => ours > theirs,
            _ if are_apart => self.greeted_at > rival.greeted_at,
            _ if our_dialer != their_dialer => our_dialer < their_dialer,
            _ => self.id > rival.id,
        }
    }

    /// Returns the node that has dialled this connection, if it is known.
    fn dialer(&self, local: NodeId) -> Option<NodeId> {
        if self.target.is_some() { Some(local) } else { self.member }
    }

    /// Returns whether this is a pending dial to an address other than the one that the peer
    /// announced on `connected`. Such a dial is probably outdated.
    fn misses(&self, connected: &Self) -> bool {
        let Some(target) = self.pending_target() else { return false };
        connected.peer.is_some_and(|peer| peer.addr != target.addr)
    }
}
