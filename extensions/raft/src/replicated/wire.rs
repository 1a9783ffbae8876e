//! The methods by which handles call replicas. Their bodies hold no type of openraft.

use std::collections::{BTreeMap, BTreeSet};
use std::marker::PhantomData;
use std::time::Duration;

use chinwag::extension::IgnoredFields;
use chinwag::messages::{Cbor, Layouts, Method};
use openraft::impls::leader_id_adv::LeaderId;
use serde::{Deserialize, Serialize};

use super::state::AnyMachine;
use crate::StateMachine;
use crate::methods::CborBytes;

/// Node ids.
pub(crate) type Ids = BTreeSet<u64>;

/// The answer to a request that only the leader takes.
#[derive(Serialize, Deserialize)]
pub(crate) enum Outcome<T> {
    Done(T),
    /// The request was not run, for this reason. A later attempt may succeed.
    NotNow(String),
    /// The request was not run, for this reason. Repeating it would not help.
    Refused(String),
    /// The request was not run, because the replica ignores fields: see [`crate::harmless`].
    Ignores(IgnoredFields),
}

impl<T> Outcome<T> {
    pub(crate) fn map<U>(self, map: fn(T) -> U) -> Outcome<U> {
        match self {
            Self::Done(value) => Outcome::Done(map(value)),
            Self::NotNow(why) => Outcome::NotNow(why),
            Self::Refused(why) => Outcome::Refused(why),
            Self::Ignores(fields) => Outcome::Ignores(fields),
        }
    }
}

/// The reason in [`Outcome::NotNow`] for a write that has waited until its deadline. Handles
/// compare the text, so it must not change.
pub(crate) const OVERLOADED: &str = "it gets more writes than it can finish in time";

macro_rules! methods {
    ($(
        $method:ident $(<$machine:ident>)? $name:literal $(if $again:literal)?:
        $request:ty => $reply:ty;
    )*) => {$(
        pub(crate) struct $method$(<$machine>(PhantomData<$machine>))?;

        impl$(<$machine: StateMachine>)? Method for $method$(<$machine>)? {
            type Request = Cbor<$request>;
            type Reply = Cbor<$reply>;
            const NAME: &'static str = $name;
            const LAYOUTS: Layouts = Layouts::NONE;
            $(const IDEMPOTENT: bool = $again;)?
        }
    )*};
}

methods! {
    Write<S> "write": S::Command => Outcome<S::Output>;
    Read<S> "read" if true: S::Query => Outcome<S::Answer>;
    SetVoters "set voters" if true: Ids => Outcome<()>;
    AddLearner "add learner" if true: () => Outcome<()>;
    Describe "report" if true: () => Outcome<Report>;
    Probe "probe" if true: () => ProbeAnswer;
}

/// The method `K`, with a request that is encoded already.
pub(crate) struct Verbatim<K>(PhantomData<K>);

impl<K: Method> Method for Verbatim<K> {
    type Request = CborBytes;
    type Reply = K::Reply;
    const NAME: &'static str = K::NAME;
    const LAYOUTS: Layouts = Layouts::NONE;
    const IDEMPOTENT: bool = K::IDEMPOTENT;
}

/// The kinds of requests to a leader, which wait in different places.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum RequestKind {
    Write,
    Read,
    Report,
    Other,
}

impl RequestKind {
    pub(crate) fn of<K: Method>() -> Self {
        match K::NAME {
            Write::<AnyMachine>::NAME => Self::Write,
            Read::<AnyMachine>::NAME => Self::Read,
            Describe::NAME => Self::Report,
            _ => Self::Other,
        }
    }

    /// Returns whether the request reads or writes the state machine.
    pub(crate) const fn uses_state(self) -> bool {
        matches!(self, Self::Write | Self::Read)
    }
}

/// The state of a group, as its leader sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Report {
    /// The id of the leader.
    pub leader: u64,
    /// The leader's term. It begins at a large random number, and rises with every election.
    pub term: u64,
    /// The ids of the voters. During a change they include the old and the new ones.
    pub voters: BTreeSet<u64>,
    /// The voters that run, may be elected, and have caught up: within 500 ms they have confirmed
    /// every entry that was committed when the leader began this report, and their states are at
    /// most a few seconds behind.
    pub ready: BTreeSet<u64>,
    /// For each replica, the number of the leader's entries that it has not confirmed. In an idle
    /// group it is 0 for a dead replica too.
    pub behind: BTreeMap<u64, u64>,
    /// The voters whose snapshot differed from the leader's at the last index at which both took
    /// one. The usual cause is an `apply` that is not deterministic, and the leader may be the one
    /// that is wrong. The order within maps and lists is not compared.
    pub differing: BTreeSet<u64>,
    /// The replicas that copy the log without a vote: [learners](crate::Settings::learner), and new
    /// voters that are catching up.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub learners: BTreeSet<u64>,
}

/// The [`ProbeAnswer::waits_for`] of a replica that may have a history, but cannot report it yet.
/// Replicas compare the text, so it must not change.
pub(crate) const LOADING: &str = "its log to be read";

/// A replica's answer to a probe: its bootstrap, its role and the progress of its log.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct ProbeAnswer {
    /// A random number that identifies this run, which is one lifetime of the replica from start to
    /// end.
    pub(crate) run: u64,
    /// The runs that had an empty log when this run founded the group. Empty if it founded none.
    pub(crate) founded_with: Vec<u64>,
    /// Whether the replica has no history, and would found a new group.
    pub(crate) may_found: bool,
    /// Whether the replica is the leader and accepts writes.
    pub(crate) leads: bool,
    /// The sets of voters: one, or two during a change. A decision needs a majority of each set.
    pub(crate) voters: Vec<Ids>,
    /// The state of the replica's log, or `None` until the replica is admitted and running.
    pub(crate) progress: Option<Progress>,
    /// The reason why the replica is not admitted yet, as the end of "it waits for".
    pub(crate) waits_for: String,
    /// Whether the replica's snapshot differed from its leader's at the last comparison.
    pub(crate) differs: bool,
    /// Whether the replica has yet to apply entries that its leader committed a while ago.
    pub(crate) is_catching_up: bool,
    /// Whether the replica wants the log also while it does not vote.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_learner: bool,
    /// The work of a running replica.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) activity: Option<Activity>,
    /// The time that a leader's recent writes have taken from its log into its state.
    #[serde(default, skip_serializing_if = "Duration::is_zero")]
    pub(crate) lag: Duration,
}

/// The work of one run of a replica. A greater value shows progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Activity {
    /// The number of transactions that its log has begun.
    pub(crate) transactions: u64,
    /// The bytes that it has received of the latest snapshot or streamed batch.
    pub(crate) received_len: u64,
}

impl ProbeAnswer {
    /// Returns the voters of all sets.
    pub(crate) fn all_voters(&self) -> Ids {
        self.voters.iter().flatten().copied().collect()
    }

    /// Returns the id of the replica's group, if it runs and has saved one.
    pub(crate) fn group(&self) -> Option<u64> {
        self.progress?.group
    }

    /// Returns whether the replica runs, and may belong to `group`. An unknown id matches any.
    pub(crate) fn is_in(&self, group: Option<u64>) -> bool {
        let Some(progress) = self.progress else { return false };
        match (progress.group, group) {
            (Some(own), Some(id)) => own == id,
            _ => true,
        }
    }

    /// Returns whether the ids for which `counts` is true are a majority of this replica's voters.
    pub(crate) fn is_majority(&self, counts: impl Fn(&u64) -> bool) -> bool {
        let suffices = |set: &Ids| {
            let count = set.iter().filter(|id| counts(id)).count();
            count > set.len() / 2
        };
        !self.voters.is_empty() && self.voters.iter().all(suffices)
    }

    /// Returns whether the replica leads the group of `other`, and knows all its changes of voters.
    pub(crate) fn leads_past(&self, other: Progress) -> bool {
        let last = self.progress.and_then(|progress| progress.last);
        let other_reach = other.last.max(other.watermark);
        self.leads && self.is_in(other.group) && last >= other_reach
    }

    /// Returns an entry up to which a state must reach to hold all that the replica has applied. A
    /// leader that has not learned of a commit yet gives its last entry.
    pub(crate) fn committed(&self) -> Option<Position> {
        let progress = self.progress?;
        if self.leads { progress.committed.or(progress.last) } else { progress.committed }
    }
}

/// Returns whether `sets` are a change of the voters that removes `id`. The log of a removed voter
/// usually ends there, because the leader does not send it the entry that completes the change.
pub(crate) fn is_outgoing(id: u64, sets: &[Ids]) -> bool {
    matches!(sets, [old, new] if old.contains(&id) && !new.contains(&id))
}

/// The vote of a replica, the id of its last entry, and its vote watermark (see
/// `Member::watermark`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Progress {
    pub(crate) vote: Ballot,
    pub(crate) last: Option<Position>,
    #[serde(rename = "floor")]
    pub(crate) watermark: Option<Position>,
    /// The id of the replica's group, if it has saved one.
    pub(crate) group: Option<u64>,
    /// The last entry that the replica knows as committed.
    pub(crate) committed: Option<Position>,
}

/// A term and the id of its candidate. Ballots compare as Raft's votes do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Ballot {
    pub(crate) term: u64,
    pub(crate) node: u64,
}

/// The id of a log entry. Positions compare as Raft's log ids do: by leader, and then by index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Position {
    pub(crate) leader: Ballot,
    pub(crate) index: u64,
}

pub(crate) type LogId = openraft::LogId<LeaderId<u64, u64>>;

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
