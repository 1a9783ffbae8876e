//! The result of one run of a story.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::base::time::SimTime;
use crate::base::trace::TraceHash;
use crate::base::trace::record::Record;
use crate::checker::finding::Finding;
use crate::checker::{Oracle, Violation};
use crate::fault::{Concern, Fault, FaultKind, Scheduled};
use crate::node::Terminations;

/// The number of the first fault that a swarm (random plan) draws. The faults that the test
/// schedules itself count from 0, so their numbers are the same for every seed.
pub(super) const SWARM_FIRST: usize = 1_000;

/// The identity of a failure, by which two failing runs are compared. See [`Failed::key`].
pub(super) type FailureKey = (Oracle, Option<String>);

/// The failure of one run of a test.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Failed {
    /// The violated oracle, which is [`Oracle::Test`] if the test itself failed.
    pub(super) violation: Violation,
    /// The file, line and column of the panic, if the failure is one.
    pub(super) place: Option<String>,
    /// The virtual time of the failure.
    pub(super) at: SimTime,
}

impl Failed {
    /// Returns the failure for two runs of one seed that differ. `at` is the virtual time at which
    /// the first ended.
    pub(super) fn of_two_runs(at: SimTime) -> Self {
        let detail = "two runs of this seed were not the same".into();
        Self { violation: Violation { oracle: Oracle::Determinism, detail }, place: None, at }
    }

    /// Returns whether the failure is only that two runs of one seed differed.
    pub(super) fn is_of_two_runs(&self) -> bool {
        self.violation.oracle == Oracle::Determinism
    }

    /// Returns whether each run with this failure takes long: a job does not end, or a task spins.
    pub(super) fn is_slow_to_repeat(&self) -> bool {
        matches!(self.violation.oracle, Oracle::Blocking | Oracle::Spin)
    }

    /// Returns the key that is equal for two runs with the same failure: the oracle, and either the
    /// panic's location or the description of the wait that timed out. That description ends at
    /// the first colon, after which a report lists the waiting tasks.
    pub(super) fn key(self) -> FailureKey {
        let Violation { oracle, detail } = self.violation;
        match self.place {
            None if oracle == Oracle::Test => (oracle, detail.split(':').next().map(str::to_owned)),
            place => (oracle, place),
        }
    }
}

impl fmt::Display for Failed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let at = self.at.as_secs_f64();
        write!(f, "{}\n  at {at:.6} s of virtual time", self.violation)?;
        if let Some(place) = &self.place {
            write!(f, ", {place}")?;
        }
        Ok(())
    }
}

/// The sorts of partition in one or more runs.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Partitions {
    /// Whether one has an empty side.
    has_empty: bool,
    /// Whether one has hosts on both sides.
    has_real: bool,
}

impl Partitions {
    /// Adds `fault`, if it is a partition.
    pub(super) fn add(&mut self, fault: &Fault) {
        let (Fault::Cut { from, to, .. } | Fault::Flap { from, to, .. }) = fault else { return };
        if from.is_empty() || to.is_empty() {
            self.has_empty = true;
        } else {
            self.has_real = true;
        }
    }

    pub(super) const fn merge(&mut self, other: Self) {
        self.has_empty |= other.has_empty;
        self.has_real |= other.has_real;
    }

    /// Returns these partitions without those that have an empty side.
    pub(super) const fn without_empty(self) -> Self {
        Self { has_empty: false, ..self }
    }

    /// Returns whether there are partitions, and each has an empty side.
    pub(super) const fn are_all_empty(self) -> bool {
        self.has_empty && !self.has_real
    }
}

/// The result of one run of a test.
#[derive(Clone, Debug, Default)]
pub(super) struct StoryOutcome {
    /// The failure, if there was one.
    pub(super) failed: Option<Failed>,
    /// The hash of all events of the run.
    pub(super) hash: TraceHash,
    /// The faults that were scheduled, by number. Those that the replay token omits are absent.
    pub(super) faults: BTreeMap<usize, Scheduled>,
    /// The numbers of the random ones among them that have not begun.
    pub(super) unused: BTreeSet<usize>,
    pub(super) tolerated: BTreeSet<Finding>,
    /// Whether a host was started, or a task spawned.
    pub(super) has_spawned: bool,
    /// The partitions that the story has scheduled itself.
    pub(super) partitions: Partitions,
    /// The records of the run, or none if it was not traced.
    pub(super) trace: Vec<Record>,
    /// The last lines of the run's log.
    pub(super) lines: Vec<String>,
    /// The label of each host in the timeline.
    pub(super) lanes: Vec<String>,
    /// The virtual time at which the run ended.
    pub(super) ended_at: SimTime,
    /// The warnings about parts of the test that have no effect.
    pub(super) warnings: Vec<(Concern, String)>,
    /// The number of faults that have begun, for each kind that a chaos has allowed.
    pub(super) begun: BTreeMap<FaultKind, u64>,
    /// The terminations of each host.
    pub(super) terminations: Vec<Terminations>,
    /// The number of times that each point was reached.
    pub(super) points: BTreeMap<&'static str, u64>,
    /// The points that some seed of the test must reach.
    pub(super) demanded_points: BTreeSet<String>,
}
