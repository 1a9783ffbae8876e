//! An entry of the member table as users see it, and the order of claims about it.

use alloc::sync::Arc;
use core::fmt;
use core::net::SocketAddr;
use core::time::Duration;

use crate::id::{Epoch, Incarnation, NodeId};
use crate::membership::{Death, Metadata, State};

/// What is known about one member at one version of the view.
///
/// Two are equal if they say the same about the member. How far away it is, is not compared: that
/// is between two nodes, and no event is about it.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct Member {
    /// The id of the member.
    pub id: NodeId,
    /// The epoch of the member's run.
    pub epoch: Epoch,
    /// How often that run has spoken about itself.
    pub incarnation: Incarnation,
    /// The state of the member in the local view.
    pub state: State,
    /// Where its datagrams and connections go.
    pub addr: SocketAddr,
    /// The metadata that the member publishes.
    pub metadata: Metadata,
    /// The smoothed round trip of this node's probes of it, in whole microseconds; `None` until one
    /// has been answered, and for the local node. Each member is probed once in
    /// [`probe_interval`](crate::membership::Config::probe_interval) × members, and a new view is
    /// made when a round trip has changed by more than a quarter and half a millisecond
    /// (`docs/protocol.md` §4.3.5).
    #[cfg_attr(feature = "serde", serde(serialize_with = "crate::settings::human"))]
    pub rtt: Option<Duration>,
    /// Why it is dead, and who saw it; `None` of every member that is not dead.
    pub death: Option<Arc<Death>>,
}

impl PartialEq for Member {
    fn eq(&self, other: &Self) -> bool {
        let Self { id, epoch, incarnation, state, addr, metadata, rtt: _, death } = self;
        (id, epoch, incarnation) == (&other.id, &other.epoch, &other.incarnation)
            && (state, addr, metadata, death)
                == (&other.state, &other.addr, &other.metadata, &other.death)
    }
}

impl Eq for Member {}

impl Member {
    /// A member that is alive, in its first incarnation, and says nothing about itself. For tests
    /// of what reads members; a node gets its own from [`Snapshot`](crate::membership::Snapshot)s
    /// and events.
    pub fn new(id: NodeId, epoch: Epoch, addr: SocketAddr) -> Self {
        let (incarnation, state, metadata) = (Incarnation::new(0), State::Alive, Metadata::new());
        Self { id, epoch, incarnation, state, addr, metadata, rtt: None, death: None }
    }

    /// The member's data centre, empty if it names none.
    pub fn data_center(&self) -> &str {
        self.metadata.data_center()
    }

    /// Whether the member says `value` of `key`: of its role, say.
    pub fn has(&self, key: &str, value: &str) -> bool {
        self.metadata.get(key) == Some(value)
    }

    /// What people call the member, empty if it has no name.
    pub fn name(&self) -> &str {
        self.metadata.name()
    }
}

/// Its name and id, as `web-1 (17)`; of a member without a name its id alone. Control characters of
/// a name are escaped, because it goes into logs.
impl fmt::Display for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.name() {
            "" => self.id.fmt(f),
            name => write!(f, "{} ({})", name.escape_debug(), self.id),
        }
    }
}

/// The order of claims about one member: a later run beats an earlier one, then a later
/// incarnation, then the graver state. Merging is taking the maximum, so the order of arrival does
/// not matter (§4.2).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rank {
    pub(crate) epoch: Epoch,
    pub(crate) incarnation: Incarnation,
    pub(crate) state: State,
}

impl Rank {
    /// The claim of an eviction: that the run is dead, in the incarnation that no run reaches.
    pub(crate) const fn eviction(epoch: Epoch) -> Self {
        Self { epoch, incarnation: Incarnation::MAX, state: State::Dead }
    }

    /// Whether it is an [`eviction`](Self::eviction).
    pub(crate) fn is_eviction(self) -> bool {
        self == Self::eviction(self.epoch)
    }

    /// Which word of the member this is about, whatever its state.
    pub(crate) const fn life(self) -> (Epoch, Incarnation) {
        (self.epoch, self.incarnation)
    }
}
