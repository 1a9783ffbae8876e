//! The methods by which handles call replicas. Their bodies hold no type of openraft.

use std::collections::{BTreeMap, BTreeSet};
use std::marker::PhantomData;

use chinwag::{Cbor, Method};
use openraft::impls::leader_id_adv::LeaderId;
use serde::{Deserialize, Serialize};

use super::machine::StateMachine;

/// Node ids.
pub(super) type Ids = BTreeSet<u64>;

/// The answer to a request that only the leader takes.
#[derive(Serialize, Deserialize)]
pub(super) enum Outcome<T> {
    Done(T),
    /// Nothing was done, and a later attempt may succeed.
    NotNow(String),
    /// Nothing was done, and the request is at fault.
    Refused(String),
}

macro_rules! methods {
    ($($method:ident $name:literal $(if $again:literal)?: $request:ty => $reply:ty;)*) => {$(
        pub(super) struct $method<S>(PhantomData<S>);

        impl<S: StateMachine> Method for $method<S> {
            type Request = Cbor<$request>;
            type Reply = Cbor<$reply>;
            const NAME: &'static str = $name;
            $(const IDEMPOTENT: bool = $again;)?
        }
    )*};
}

methods! {
    Write "write": S::Command => Outcome<S::Output>;
    Read "read" if true: S::Query => Outcome<S::Answer>;
    SetVoters "set voters" if true: Ids => Outcome<()>;
    Describe "report" if true: () => Outcome<Report>;
    Probe "probe" if true: () => Standing;
}

/// The state of a group, as its leader sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Report {
    /// The id of the leader.
    pub leader: u64,
    /// The leader's term. It rises with every election.
    pub term: u64,
    /// The ids of the voters. During a change they include the old and the new ones.
    pub voters: BTreeSet<u64>,
    /// The voters that have just answered that they run and can vote in full. One that has lost its
    /// log is among them when it has caught up.
    pub ready: BTreeSet<u64>,
    /// For each replica, the number of the leader's entries that it has not confirmed. In an idle
    /// group it is 0 for a dead replica too.
    pub behind: BTreeMap<u64, u64>,
}

/// What one replica says about itself.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Standing {
    /// A random number that names this run of the replica.
    pub(super) run: u64,
    /// The runs that had an empty log when this run founded the group.
    pub(super) founded_with: Vec<u64>,
    /// Whether it counts among the founders of a new group.
    pub(super) may_found: bool,
    /// Whether it takes writes.
    pub(super) leads: bool,
    /// The sets of voters of which a decision needs a majority each: one, or two during a change.
    pub(super) voters: Vec<Ids>,
    /// `None` until the replica is admitted.
    pub(super) progress: Option<Progress>,
    /// Why it is not admitted yet.
    pub(super) waits_for: String,
}

/// How far the log of a replica has come.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct Progress {
    pub(super) vote: Ballot,
    pub(super) last: Option<Position>,
    pub(super) floor: Option<Position>,
}

/// A term and its candidate, in Raft's order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Ballot {
    pub(super) term: u64,
    pub(super) node: u64,
}

/// The id of an entry, in Raft's order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Position {
    pub(super) leader: Ballot,
    pub(super) index: u64,
}

type LogId = openraft::LogId<LeaderId<u64, u64>>;

impl From<LeaderId<u64, u64>> for Ballot {
    fn from(id: LeaderId<u64, u64>) -> Self {
        Self { term: id.term, node: id.node_id }
    }
}

impl From<LogId> for Position {
    fn from(id: LogId) -> Self {
        Self { leader: id.leader_id.into(), index: id.index }
    }
}

impl From<Position> for LogId {
    fn from(Position { leader, index }: Position) -> Self {
        Self::new(LeaderId { term: leader.term, node_id: leader.node }, index)
    }
}
