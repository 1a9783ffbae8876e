//! An entry of the member table as users see it, and the order of claims about it.

use alloc::sync::Arc;
use core::fmt;
use core::net::SocketAddr;
use core::time::Duration;

use crate::id::{Epoch, Incarnation, NodeId};
use crate::membership::{Death, Metadata, State};

/// One member's record, at one version of the view.
///
/// Equality ignores `rtt`, because it is a local measurement and its changes cause no event.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct Member {
    /// The id of the member.
    pub id: NodeId,
    /// The epoch of the member's run.
    pub epoch: Epoch,
    /// The counter that this run raises with each refutation and each change of its metadata or
    /// address.
    pub incarnation: Incarnation,
    /// The state of the member in the local view.
    pub state: State,
    /// The member's advertised address, for datagrams and connections.
    pub addr: SocketAddr,
    /// The metadata that the member publishes.
    pub metadata: Metadata,
    /// The smoothed round-trip time of this node's probes of the member, in whole microseconds.
    /// `None` until a probe has been answered, and for the local node.
    ///
    /// A node probes each member about once in
    /// [`probe_interval`](crate::membership::Config::probe_interval) × members. It publishes a new
    /// view when a round-trip time has changed by more than a quarter plus half a millisecond
    /// (`docs/protocol.md` §4.3.5).
    #[cfg_attr(feature = "serde", serde(serialize_with = "crate::settings::human"))]
    pub rtt: Option<Duration>,
    /// The cause and observers of the member's death; `None` unless it is dead.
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
    /// Creates an alive member in its first incarnation, without metadata, for use in tests. A
    /// running node's members come from [`Snapshot`](crate::membership::Snapshot)s and events.
    pub fn new(id: NodeId, epoch: Epoch, addr: SocketAddr) -> Self {
        let incarnation = Incarnation::new(0);
        let state = State::Alive;
        let metadata = Metadata::new();
        Self { id, epoch, incarnation, state, addr, metadata, rtt: None, death: None }
    }

    /// Returns the member's data centre, or an empty string if it names none.
    pub fn data_center(&self) -> &str {
        self.metadata.data_center()
    }

    /// Returns whether the member's metadata sets `key` to `value`, for example to test its role.
    pub fn has(&self, key: &str, value: &str) -> bool {
        self.metadata.get(key) == Some(value)
    }

    /// Returns the member's human-readable name, or an empty string if it has none.
    pub fn name(&self) -> &str {
        self.metadata.name()
    }
}

/// Formats the name and id as `web-1 (17)`, or only the id if there is no name. Control characters
/// in the name are escaped, because the text goes into logs.
impl fmt::Display for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.name() {
            "" => self.id.fmt(f),
            name => write!(f, "{} ({})", name.escape_debug(), self.id),
        }
    }
}

/// The sort key of claims about one member: a later epoch wins, then a later incarnation, then the
/// graver state. Merging takes the maximum, so the order of arrival does not matter (§4.2).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rank {
    pub(crate) epoch: Epoch,
    pub(crate) incarnation: Incarnation,
    pub(crate) state: State,
}

impl Rank {
    /// Returns the rank (sort key of claims) that evicts the process with this `epoch`: dead in the
    /// highest incarnation, which no process can reach or refute.
    pub(crate) const fn eviction(epoch: Epoch) -> Self {
        Self { epoch, incarnation: Incarnation::MAX, state: State::Dead }
    }

    /// Returns whether this is the rank of an [`eviction`](Self::eviction): dead in the highest
    /// incarnation, which cannot be refuted.
    pub(crate) fn is_eviction(self) -> bool {
        self == Self::eviction(self.epoch)
    }

    /// Returns the epoch and incarnation, without the state. Together they are called a *life* of
    /// the member.
    pub(crate) const fn life(self) -> (Epoch, Incarnation) {
        (self.epoch, self.incarnation)
    }
}
