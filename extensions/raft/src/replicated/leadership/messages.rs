//! The outputs of the machine, and the events with which its driver answers.

use std::time::Duration;

use crate::replicated::history::rival_warning;
use crate::replicated::wire::{Ids, Position, ProbeAnswer, Progress};

/// Work that a rule asks for. It replaces that rule's earlier action, and ends with one [`Event`].
#[derive(Debug, PartialEq)]
pub(super) enum Action {
    /// Probe these nodes at once with this timeout, and put each result into the table.
    Probe(Ids, Duration, ProbeKind),
    /// Wait until this entry is synced and applied.
    AwaitEntry(Position),
    CountFailedAccepts,
    /// Ask these voters in turn, until one is ready to lead.
    FindSuccessor(Vec<u64>),
    HandOver(u64),
    /// Ask this leader for its log.
    JoinAsLearner(u64),
    RemoveLearners(Ids),
    /// Leave the group and so step down, even during another change.
    RemoveSelf,
}

/// The kinds of probing.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum ProbeKind {
    Small,
    /// Each probe is longer than an Ethernet packet.
    Padded,
    /// It also asks a few random members, and ends at a leader that covers a log of this state.
    Search(Progress),
}

impl ProbeKind {
    /// Returns whether `answer` makes the other answers of this round needless.
    pub(super) fn ends_with(self, answer: &ProbeAnswer) -> bool {
        match self {
            Self::Search(own) => answer.leads_past(own),
            Self::Small | Self::Padded => false,
        }
    }
}

/// The reason for a step of a rule: its deadline, or the end of its action.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Event {
    Due,
    Probed,
    FailedAccepts(u64),
    Successor(Option<u64>),
    /// The action has not run, because another change of the group is under way.
    Skipped,
    /// Any other action has ended. A hand-over or a change may have failed.
    Done,
}

/// The state of a replica, for its node's readiness, its metrics and its log.
pub(super) struct Verdict {
    pub(super) unready: Option<Unready>,
    /// Whether the replica votes, and hears no leader.
    pub(super) lacks_leader: bool,
}

/// The reason why a replica is not ready. The first two also fail its node's health.
#[derive(Clone, Copy, Debug, PartialEq, thiserror::Error)]
pub(super) enum Unready {
    #[error("the replica's disk has completed no write for {0:?}")]
    HungDisk(Duration),
    #[error("{}", rival_warning(*.0))]
    Rival(u64),
    #[error("the group exists without any of the replica's named voters; `set_voters` adds it")]
    WithoutFounders,
    #[error("no leader has called the replica; if it is no voter yet, add it with `set_voters`")]
    NeverCalled,
    #[error("the replica hears no leader; {}", slow_disk(*.0))]
    NoLeaderOnSlowDisk(Duration),
    #[error("the replica hears no leader")]
    NoLeader,
    #[error("the learner hears no leader")]
    LearnerWithoutLeader,
    #[error("the replica does not vote, and reaches no leader")]
    HandleWithoutLeader,
    #[error("the replica leads, and waits for its entries to be synced and applied")]
    LeaderBehind,
    #[error("the replica is copying the leader's log")]
    Behind,
}

/// Returns the advice for a disk whose syncs take longer than `sync_time_max`.
pub(super) fn slow_disk(sync_time_max: Duration) -> String {
    format!(
        "the replica's disk takes over {sync_time_max:?} to sync, so elections can fail; use a \
         faster disk, or raise `election_timeout`"
    )
}
