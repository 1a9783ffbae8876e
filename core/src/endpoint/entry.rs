//! [`Entry`]: what the table knows of one connection, and which of two to a peer is better
//! (`docs/protocol.md` §4.9.5).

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
    /// Whom it was dialled for; `None` if it was accepted.
    pub(super) target: Option<Destination>,
    /// Where it comes from, if it was accepted and that is known.
    pub(super) from: Option<SocketAddr>,
    /// What the peer's hello says.
    pub(super) peer: Option<StreamPeer>,
    /// The member whose calls it may come to carry. A guest's connection has none.
    pub(super) member: Option<NodeId>,
    /// Cleared once it takes no new calls.
    pub(super) is_usable: bool,
    /// From when on it counts as one that has worked (docs/protocol.md §5.9.7).
    pub(super) has_worked_at: Instant,
    /// Whether the backoff of its target has been told if it worked.
    pub(super) is_judged: bool,
    /// When the peer's hello came.
    pub(super) greeted_at: Option<Instant>,
}

impl Entry {
    pub(super) fn epoch(&self) -> Option<Epoch> {
        self.peer.map(|peer| peer.epoch)
    }

    pub(super) fn host(&self) -> Option<Host> {
        self.from.map(|addr| Host::of(addr.ip()))
    }

    /// Whether it may lead to the run `epoch` at `addr`. An accepted connection has to come from
    /// that host, because whoever has copied a hello has not got the address too.
    pub(super) fn leads_to(&self, &(epoch, addr): &(Epoch, SocketAddr)) -> bool {
        self.epoch().is_none_or(|own| own == epoch)
            && self.host().is_none_or(|host| host == Host::of(addr.ip()))
    }

    /// Whether it takes the place of `rival`, both to one peer. A later run of the peer wins; of
    /// one run, the lower dialler's wins on both sides alike; of one dialler, the newer does, since
    /// it dials only when the old one is no use. A dial to where the peer no longer is loses to a
    /// connection with it.
    pub(super) fn supersedes(&self, rival: &Self, local: NodeId) -> bool {
        if self.misses(rival) || rival.misses(self) {
            return rival.misses(self);
        }
        let dialer = |it: &Self| if it.target.is_some() { Some(local) } else { it.member };
        // The second of two dials that did not cross was made because the first is of no use.
        let hellos = self.greeted_at.zip(rival.greeted_at);
        let are_apart = hellos.is_some_and(|(a, b)| a.max(b).since(a.min(b)) > DIALS_CROSS_WITHIN);
        match (self.epoch(), rival.epoch()) {
            (Some(ours), Some(theirs)) if ours != theirs => ours > theirs,
            _ if are_apart => self.greeted_at > rival.greeted_at,
            _ if dialer(self) != dialer(rival) => dialer(self) < dialer(rival),
            _ => self.id > rival.id,
        }
    }

    /// Whether it is still on its way to another address than the one that the peer of `connected`
    /// has.
    fn misses(&self, connected: &Self) -> bool {
        let target = self.target.filter(|_| self.peer.is_none());
        target.zip(connected.peer).is_some_and(|(target, peer)| target.addr != peer.addr)
    }
}
