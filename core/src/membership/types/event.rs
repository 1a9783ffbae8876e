//! The output of membership: [`Event`], and the [`Snapshot`] of the view that the events add up to.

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
/// The first six variants are changes of the view. Each carries the member as it is after the
/// change, and is never about the local node. Applying them in order to an empty map gives exactly
/// [`Snapshot::members`]: insert for `Joined`, `Suspected`, `Recovered` and `Updated`, and remove
/// for `Died` and `Left` (`docs/protocol.md` §4.13).
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize), serde(rename_all = "snake_case"))]
#[non_exhaustive]
pub enum Event {
    /// A member is new, has returned after it died or left, or has restarted with another epoch.
    Joined(Member),
    /// The member is suspected: a probe of it failed on some node, or its death was reported.
    Suspected(Member),
    /// A suspected member has refuted the suspicion, and is alive.
    Recovered(Member),
    /// The member is dead; [`Member::death`] gives the cause and observers. A run that a restart
    /// replaces is reported as dead too, and the new run joins in the next event.
    Died(Member),
    /// The member left gracefully.
    Left(Member),
    /// The member's incarnation or metadata changed. If new metadata arrives with a suspicion or a
    /// recovery, this event follows that one.
    Updated(Member),
    /// A member that died or left is no longer remembered: it is not in [`Snapshot::gone`] any
    /// more.
    Forgotten(NodeId),
    /// Two live nodes claim one id, and the one that was there first stays a member. Both nodes
    /// report it, and so do the members that noticed. The same pair is reported at most once in 10
    /// minutes.
    Conflict {
        /// The id that two nodes claim.
        id: NodeId,
        /// The address that this node has for the id: its own address, if the id is its own.
        known: SocketAddr,
        /// The address of the other claimant.
        other: SocketAddr,
    },
    /// The cluster still has an earlier run of this node's id, which does not answer. This node is
    /// admitted once that run has been silent for `pause_forgiven`.
    Waiting {
        /// The address of the earlier run.
        addr: SocketAddr,
    },
    /// This node was evicted (`docs/protocol.md` §4.9.8). It is no longer a member, and falls
    /// silent. A restarted process can join again.
    Evicted,
    /// This node has taken itself out of the cluster, because its link is bad
    /// (`docs/protocol.md` §4.16). [`Snapshot::local`] is dead until [`Event::Readmitted`].
    Quarantined {
        /// The fault of the link.
        cause: Cause,
    },
    /// The link of this node has been good for long enough: it is a member again.
    Readmitted,
    /// A member could not reach this node at its advertised address when it joined. Members that
    /// this node does not connect to will declare it dead. Emitted at most once in 10 minutes.
    Unreached {
        /// The advertised address.
        addr: SocketAddr,
    },
    /// The host of a live member refuses connections, and the member answers pings: its listener
    /// has ended, or a firewall rejects this node. It stays in the view. Reported by some of the
    /// members that observe it, each at most once in ten minutes.
    Unreachable(Member),
    /// No other live member is in the view: the last one is gone, or the first round of joining
    /// found none (§4.8.1). It is not emitted again until another member has joined.
    Isolated,
    /// This node has had contact with a node of another cluster. Emitted once per address or
    /// cluster name, for a bounded number of them.
    #[cfg_attr(feature = "serde", serde(rename = "foreign"))]
    ForeignCluster {
        /// The address of the foreign node.
        from: SocketAddr,
        /// The other cluster's name, if the contact was over a stream. Datagrams carry only its
        /// hash.
        cluster: Option<Arc<str>>,
    },
    /// This number of events was dropped because they were not read in time. Read the snapshot to
    /// catch up.
    Lost(u64),
    /// A payload that `from` broadcast to all members. Each is delivered at most once, in any
    /// order.
    Broadcast {
        /// The id of the sending node.
        from: NodeId,
        /// The broadcast's sequence number, counted from 1 in each run of `from`.
        number: u32,
        /// The time of the broadcast, by the sender's hybrid logical clock.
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
    /// The leave is complete: enough members acknowledged it, no member was left to notify, or it
    /// timed out.
    LeaveCompleted {
        /// The number of members that acknowledged the leave.
        acked: u32,
        /// The number of acknowledgements that the leave needed.
        needed: u32,
    },
    /// No member has answered this node for so long that the others have probably declared it dead
    /// (`docs/protocol.md` §4.17). The event comes within twice
    /// [`pause_forgiven`](crate::membership::Config::pause_forgiven) at any cluster size. The view
    /// is now out of date. With up to 16 other members it is about to become empty, and with more
    /// it loses them only over minutes.
    ///
    /// If the whole network stalls, every node is cut off.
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
    /// Returns the event's lower-case name for logs and traces.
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
            Self::CutOff => "cut_off",
            Self::Reconnected => "reconnected",
            Self::DatagramsBlocked => "datagrams_blocked",
            Self::DatagramsRestored => "datagrams_restored",
        }
    }

    /// Returns the member after the change, if the event is one of the six changes of the view.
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
    /// The member's last known record. Its `state` says whether it died or left, and its `death`
    /// gives the cause.
    pub member: Member,
    #[cfg_attr(feature = "serde", serde(skip))]
    pub(crate) since: Since,
}

impl GoneMember {
    /// Creates the entry of a member that died or left `age` before `now`.
    pub(crate) fn new(member: Member, now: Now, age: Duration) -> Self {
        Self { member, since: Since::ago(now.mono, age) }
    }

    /// Returns how long ago the member died or left. `now` must come from the clock of the node
    /// that made the snapshot.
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
    /// Returns the view's version, which rises with every change of the view or of the local node.
    pub const fn version(&self) -> u64 {
        self.version
    }

    /// Returns the local node, whose state is dead during quarantine (`docs/protocol.md` §4.16). In
    /// a guest's snapshot it is the guest itself, with the state left, because a guest is no
    /// member.
    pub const fn local(&self) -> &Member {
        &self.local
    }

    /// Returns the other live members (alive or suspect), sorted by id.
    pub fn members(&self) -> &[Member] {
        &self.members
    }

    /// Returns all live members, sorted by id. The local node is among them if [`live`](Self::live)
    /// counts it.
    pub fn all(&self) -> impl Iterator<Item = &Member> {
        let local_at = self.members.partition_point(|member| member.id < self.local.id);
        let (below, above) = self.members.split_at(local_at);
        below.iter().chain(self.local.state.is_live().then_some(&self.local)).chain(above)
    }

    /// Returns the number of live members, including this node unless it has left or is in
    /// quarantine.
    pub fn live(&self) -> usize {
        self.members.len() + usize::from(self.local.state.is_live())
    }

    /// Returns the other live member with this id, or else the local node, in any state, if the id
    /// is its own.
    pub fn get(&self, id: NodeId) -> Option<&Member> {
        match self.members.binary_search_by_key(&id, |member| member.id) {
            Ok(at) => Some(&self.members[at]),
            // A guest may have the same id as a member. The member takes precedence.
            Err(_) => (id == self.local.id).then_some(&self.local),
        }
    }

    /// Returns the members that died or left and are still remembered, oldest first. Each is kept
    /// for [`tombstone_lifetime`](crate::membership::Config::tombstone_lifetime), and then
    /// [`Event::Forgotten`] is emitted.
    pub fn gone(&self) -> &[GoneMember] {
        &self.gone
    }
}
