//! What membership emits: [`Event`], and the [`Snapshot`] that folding events gives.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use bytes::Bytes;

use crate::clock::Timestamp;
use crate::id::NodeId;
use crate::membership::types::since::Since;
use crate::membership::{Cause, Member};
use crate::time::Now;

/// A membership event. Events are emitted in the order in which they happen.
///
/// The first six are changes of the view; each carries the member as it is after the change, and
/// folding them over an empty map (insert for `Joined`, `Suspected`, `Recovered`, `Updated`; remove
/// for `Died`, `Left`) gives exactly [`Snapshot::members`]. None of them is ever about the local
/// node.
/// Events in their order fold to exactly the view (`docs/protocol.md` §4.13).
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize), serde(rename_all = "snake_case"))]
#[non_exhaustive]
pub enum Event {
    /// A member is new, is back from the dead, or is another run than before (its epoch differs).
    Joined(Member),
    /// A probe of the member failed somewhere.
    Suspected(Member),
    /// A suspected member has refuted.
    Recovered(Member),
    /// The member is dead; [`Member::death`] says why and who saw it. A run whose place a later run
    /// takes is dead, too, and the later one joins in the next event.
    Died(Member),
    /// The member left in good order.
    Left(Member),
    /// The member's incarnation or metadata changed.
    Updated(Member),
    /// A member that died or left is no longer remembered: it is not in [`Snapshot::gone`] any
    /// more.
    Forgotten(NodeId),
    /// Two live nodes claim one id. Reported at both, and at the members that noticed; the same
    /// pair at most once in [`CONFLICT_QUIET`](crate::membership::CONFLICT_QUIET). The node that
    /// was there stays.
    Conflict {
        /// The id that two nodes claim.
        id: NodeId,
        /// Where this node knows the id: its own address, if the id is its own.
        known: SocketAddr,
        /// The address of the other claimant.
        other: SocketAddr,
    },
    /// An earlier run of this node's id is known to the cluster and does not answer. This node is
    /// let in when that run has been silent for as long as the cluster forgives.
    Waiting {
        /// The address of the earlier run.
        addr: SocketAddr,
    },
    /// This run of the node was evicted (`docs/protocol.md` §4.9.8): it is no member any more, and
    /// says nothing more. A process that is started anew is let in.
    Evicted,
    /// This node has taken itself out of the cluster, because its link is bad
    /// (`docs/protocol.md` §4.16). [`Snapshot::local`] is dead until [`Event::Readmitted`].
    Quarantined {
        /// What is wrong with the link.
        cause: Cause,
    },
    /// The link of this node has been good for long enough: it is a member again.
    Readmitted,
    /// Others cannot reach this node at the address that it advertises: a member has tried when
    /// this node joined. It will be declared dead by those whom it does not talk to. Emitted at
    /// most once in [`CONFLICT_QUIET`](crate::membership::CONFLICT_QUIET).
    Unreached {
        /// The advertised address.
        addr: SocketAddr,
    },
    /// The host of a live member refuses connections, and the member answers pings: its listener
    /// has ended, or a firewall rejects this node. It stays in the view. Reported by some of the
    /// members that observe it, each at most once in ten minutes.
    Unreachable(Member),
    /// No other live member is in the view: the last one is gone, or the first round of joining
    /// found nobody (§4.8.1). Emitted once until another member is there.
    Isolated,
    /// A node of another cluster talks to this one, or was talked to; said once per address or
    /// name, for a bounded number of them.
    #[cfg_attr(feature = "serde", serde(rename = "foreign"))]
    ForeignCluster {
        /// The address of the foreign node.
        from: SocketAddr,
        /// Its cluster's name, known where it was met on a stream; datagrams carry a hash only.
        cluster: Option<Arc<str>>,
    },
    /// So many events were shed since the last one because nobody took them: read the snapshot.
    Lost(u64),
    /// A payload that `from` broadcast to all; given out at most once, in any order.
    Broadcast {
        /// The id of the sending node.
        from: NodeId,
        /// Its number among those of this run of `from`, which begin at 1.
        number: u32,
        /// When `from` broadcast it, by its causal clock.
        stamp: Timestamp,
        /// The bytes that were sent.
        payload: Bytes,
    },
    /// A payload that `from` sent to this node.
    Message {
        /// The id of the sending node.
        from: NodeId,
        /// The bytes that were sent.
        payload: Bytes,
    },
    /// The leave is done: enough members acknowledged it, there was nobody to notify, or its time
    /// ran out.
    LeaveCompleted {
        /// The number of members that acknowledged the leave.
        acked: u32,
        /// Acknowledgements that were wanted.
        needed: u32,
    },
    /// A node of this cluster runs a release whose wire format no later one speaks, and is ignored
    /// (`docs/upgrading.md`). Emitted once per address, for a bounded number of them.
    TooOld {
        /// The address of that node.
        from: SocketAddr,
    },
    /// No member has answered this node for longer than the cluster forgives, so the others have
    /// probably declared it dead (`docs/protocol.md` §4.17). It comes within twice
    /// [`pause_forgiven`](crate::membership::Config::pause_forgiven) at any size. The view is out
    /// of date from here on: it loses its members over minutes.
    CutOff,
    /// A member answers again after [`Event::CutOff`].
    Reconnected,
    /// Members answer this node over connections, but not its datagrams: UDP is blocked. The node
    /// works like one with [`Planes::StreamOnly`](crate::membership::Planes::StreamOnly) from now
    /// on, and asks the others to reach it that way (`docs/protocol.md` §4.19).
    DatagramsBlocked,
    /// A member answers a datagram again after [`Event::DatagramsBlocked`].
    DatagramsRestored,
}

impl Event {
    /// Its name in logs and traces, in small letters.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Joined(_) => "joined",
            Self::Suspected(_) => "suspected",
            Self::Recovered(_) => "recovered",
            Self::Died(_) => "died",
            Self::Left(_) => "left",
            Self::Updated(_) => "updated",
            Self::Forgotten(_) => "forgotten",
            Self::Conflict { .. } => "conflict",
            Self::Waiting { .. } => "waiting",
            Self::Evicted => "evicted",
            Self::Quarantined { .. } => "quarantined",
            Self::Readmitted => "readmitted",
            Self::Unreached { .. } => "unreached",
            Self::Unreachable(_) => "unreachable",
            Self::Isolated => "isolated",
            Self::ForeignCluster { .. } => "foreign",
            Self::Lost(_) => "lost",
            Self::Broadcast { .. } => "broadcast",
            Self::Message { .. } => "message",
            Self::LeaveCompleted { .. } => "leave_completed",
            Self::TooOld { .. } => "too_old",
            Self::CutOff => "cut_off",
            Self::Reconnected => "reconnected",
            Self::DatagramsBlocked => "datagrams_blocked",
            Self::DatagramsRestored => "datagrams_restored",
        }
    }

    /// The member after the change, if it is a change of the view: the six that are to be folded.
    pub const fn member(&self) -> Option<&Member> {
        match self {
            Self::Joined(member)
            | Self::Suspected(member)
            | Self::Recovered(member)
            | Self::Died(member)
            | Self::Left(member)
            | Self::Updated(member) => Some(member),
            _ => None,
        }
    }
}

/// A member that died or left, for as long as it is remembered (`docs/protocol.md` §4.1).
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct GoneMember {
    /// The member as it was last known. Its state says whether it died or left, and its death why.
    pub member: Member,
    #[cfg_attr(feature = "serde", serde(skip))]
    pub(crate) since: Since,
}

impl GoneMember {
    /// A member that has been gone for `age` at `now`.
    pub(crate) fn new(member: Member, now: Now, age: Duration) -> Self {
        Self { member, since: Since::ago(now.mono, age) }
    }

    /// How long it has been gone at `now`, by the clock of the node that the view is from.
    pub fn age(&self, now: Now) -> Duration {
        self.since.age(now.mono)
    }
}

/// The view at one version: the local node, every other live member, and those that are gone and
/// still remembered.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub struct Snapshot {
    pub(crate) version: u64,
    pub(crate) local: Member,
    pub(crate) members: Vec<Member>,
    pub(crate) gone: Vec<GoneMember>,
}

impl Snapshot {
    /// Rises with every change of the view or of the local node.
    pub const fn version(&self) -> u64 {
        self.version
    }

    /// The local node, which is dead while it is in quarantine (`docs/protocol.md` §4.16); of a
    /// guest the guest itself, which is no member: as one that has left.
    pub const fn local(&self) -> &Member {
        &self.local
    }

    /// The other live members (alive or suspect), in the order of their ids.
    pub fn members(&self) -> &[Member] {
        &self.members
    }

    /// The number of live members, this node among them unless it has left or is in quarantine.
    pub fn live(&self) -> usize {
        self.members.len() + usize::from(self.local.state.is_live())
    }

    /// The live member with this id, which may be the local node.
    pub fn get(&self, id: NodeId) -> Option<&Member> {
        match self.members.binary_search_by_key(&id, |member| member.id) {
            Ok(at) => Some(&self.members[at]),
            // A guest may have the id of a member, which comes first.
            Err(_) => (id == self.local.id).then_some(&self.local),
        }
    }

    /// The members that died or left and are still remembered, the longest gone first. They are
    /// remembered for [`tombstone_lifetime`](crate::membership::Config::tombstone_lifetime), and
    /// [`Event::Forgotten`] follows.
    pub fn gone(&self) -> &[GoneMember] {
        &self.gone
    }
}
