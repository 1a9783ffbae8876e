//! [`Entry`]: the table's record of one connection, and the rule that chooses between two
//! connections to one peer (`docs/protocol.md` §4.9.5).

use core::net::SocketAddr;

use super::action::ConnectionId;
use super::limits::DIALS_CROSS_WITHIN;
use super::strangers::Host;
use crate::id::{Epoch, NodeId};
use crate::membership::{Destination, StreamPeer};
use crate::time::Instant;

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

    pub(super) fn host(&self) -> Option<Host> {
        self.from.map(|addr| Host::of(addr.ip()))
    }

    /// Returns whether the peer may be the process that started at `epoch` and listens at `addr`.
    /// An accepted connection must also come from that host, because an impostor can copy a hello
    /// but not the address.
    pub(super) fn leads_to(&self, &(epoch, addr): &(Epoch, SocketAddr)) -> bool {
        self.epoch().is_none_or(|own| own == epoch)
            && self.host().is_none_or(|host| host == Host::of(addr.ip()))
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
        let dialer = |it: &Self| if it.target.is_some() { Some(local) } else { it.member };
        // If two dials were not simultaneous, the second was made because the first is useless.
        let hellos = self.greeted_at.zip(rival.greeted_at);
        let are_apart = hellos.is_some_and(|(a, b)| a.max(b).since(a.min(b)) > DIALS_CROSS_WITHIN);
        match (self.epoch(), rival.epoch()) {
            (Some(ours), Some(theirs)) if ours != theirs => ours > theirs,
            _ if are_apart => self.greeted_at > rival.greeted_at,
            _ if dialer(self) != dialer(rival) => dialer(self) < dialer(rival),
            _ => self.id > rival.id,
        }
    }

    /// Returns whether this is a pending dial to an address other than the one that the peer
    /// announced on `connected`. Such a dial is probably outdated.
    fn misses(&self, connected: &Self) -> bool {
        let target = self.target.filter(|_| self.peer.is_none());
        target.zip(connected.peer).is_some_and(|(target, peer)| target.addr != peer.addr)
    }
}
