//! [`Part`]: the state of a Raft group, the store or the leases, judged from all members' reports.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use chinwag_admin::wire::{ConditionReport, PartReport};

use super::cuts::Cuts;

/// Node ids.
pub(crate) type Ids = BTreeSet<u64>;

/// The members' reports of one part, and their conditions of the same name.
#[derive(Default)]
pub(super) struct Evidence<'a> {
    pub(super) reports: BTreeMap<u64, &'a PartReport>,
    pub(super) conditions: BTreeMap<u64, &'a ConditionReport>,
}

impl Evidence<'_> {
    pub(super) fn is_ready_nowhere(&self) -> bool {
        !self.conditions.is_empty()
            && self.conditions.values().all(|condition| condition.reason.is_some())
    }

    /// Returns the newest report. Among equals it prefers the leader's, then the most common
    /// voters, since one node may have wrong settings, and then the best connected node's.
    fn best_report(&self) -> Option<&PartReport> {
        let mut counts = BTreeMap::<_, usize>::new();
        self.reports.values().for_each(|report| *counts.entry(&report.voters).or_default() += 1);
        let best = self.reports.iter().max_by_key(|(id, report)| {
            let leader = report.leader.map(|leader| leader == **id);
            (report.version, leader, counts[&report.voters], Reverse(report.missing.len()))
        });
        best.map(|(_, report)| *report)
    }

    /// Returns whether the node `id` itself says that its vote counts.
    fn votes(&self, id: u64) -> bool {
        self.reports.get(&id).is_some_and(|own| !own.missing.contains(&id))
            && !self.conditions.get(&id).is_some_and(|condition| condition.has_failed)
    }
}

pub(crate) struct Part {
    pub(crate) name: String,
    pub(crate) leader: Option<u64>,
    /// The nodes that run the part, voters or not.
    pub(crate) hosts: Ids,
    /// The voters that count by their own report and by [`Evidence::best_report`].
    pub(crate) answering: Ids,
    /// The voters that cannot report, and that are not known to be missing.
    pub(crate) unknown: Ids,
    pub(super) lag: Option<u64>,
    pub(super) warnings: BTreeMap<String, Ids>,
    /// The links between voters that do not work.
    pub(super) cuts: Cuts,
    /// The sets of voters. A part that is only a condition has none.
    sets: Vec<Ids>,
    voters_min: usize,
    shrinks: bool,
    needs_leader: bool,
    lacks_leader: bool,
    /// The leader that its followers hear, if it does not answer the tool.
    pub(crate) silent_leader: Option<u64>,
    is_ready_nowhere: bool,
}

/// The state of a part, from worst to best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum State {
    Down,
    /// Whether the part serves depends on nodes that cannot report.
    Unknown,
    /// The part serves, but lacks a voter or has a warning.
    Degraded,
    Ok,
}

impl State {
    pub(super) fn can_serve(self) -> bool {
        self >= Self::Degraded
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Down => "down",
            Self::Unknown => "unknown",
            Self::Degraded => "degraded",
            Self::Ok => "ok",
        }
    }
}

impl Part {
    /// Judges a part. `unknown` are the members that answer but cannot report, and `silent` are the
    /// live ones that do not answer.
    pub(super) fn new(
        name: &str,
        evidence: &Evidence<'_>,
        unknown: &Ids,
        silent: &Ids,
        cuts: &Cuts,
    ) -> Self {
        let reports = &evidence.reports;
        let best = evidence.best_report();
        let best = best.cloned().unwrap_or_default();
        let reached = best.voters.iter().flatten().filter(|id| !best.missing.contains(id));
        let reached: Ids = reached.copied().collect();
        // Followers keep naming a dead leader for a while.
        let leads = |id: &u64| reports.get(id).is_some_and(|own| own.leader == Some(*id));
        let leader = best.leader.filter(|id| leads(id) || unknown.contains(id));
        let silent_leader = best.leader.filter(|id| silent.contains(id));
        let unknown: Ids = unknown.iter().copied().chain(silent_leader).collect();
        let mut warnings = BTreeMap::<_, Ids>::new();
        for (text, nodes) in reports.values().flat_map(|report| &report.warnings) {
            warnings.entry(text.clone()).or_default().extend(nodes);
        }
        Self {
            name: name.to_owned(),
            leader,
            hosts: reports.keys().copied().collect(),
            answering: reached.iter().copied().filter(|id| evidence.votes(*id)).collect(),
            unknown: if reports.is_empty() { unknown } else { &reached & &unknown },
            lag: reports.values().filter_map(|report| report.lag).max(),
            warnings,
            cuts: cuts.among(&best.voters.iter().flatten().copied().collect()),
            sets: best.voters.into_iter().map(Ids::from_iter).collect(),
            voters_min: best.voters_min.try_into().unwrap_or(usize::MAX),
            shrinks: best.shrinks,
            needs_leader: best.needs_leader,
            lacks_leader: best.needs_leader && leader.is_none(),
            silent_leader,
            is_ready_nowhere: evidence.is_ready_nowhere(),
        }
    }

    /// Supposes that the node `id` stops. A majority would replace it as the leader.
    pub(crate) fn lose(&mut self, id: u64) {
        self.answering.remove(&id);
        self.unknown.remove(&id);
        self.leader.take_if(|leader| *leader == id);
    }

    /// Supposes that the node `id` leaves in good order.
    pub(crate) fn leave(&mut self, id: u64) {
        self.lose(id);
        if self.shrinks {
            self.sets.iter_mut().for_each(|set| _ = set.remove(&id));
        }
    }

    pub(crate) fn voters(&self) -> Ids {
        self.sets.iter().flatten().copied().collect()
    }

    /// Returns the number of voters, with those that the settings expect and that never came.
    pub(super) fn size(&self) -> usize {
        self.voters().len().max(self.voters_min)
    }

    pub(super) fn may_count_on(&self, id: u64) -> bool {
        self.answering.contains(&id) || self.unknown.contains(&id)
    }

    /// Returns how many more voters may be lost, or `None` if no majority is known to answer.
    pub(super) fn spare(&self) -> Option<usize> {
        self.spare_among(&self.answering)
    }

    pub(crate) fn may_have_majority(&self) -> bool {
        self.spare_among(&(&self.answering | &self.unknown)).is_some()
    }

    /// Returns the spare voters among `counted`, for the node that reaches most of them.
    fn spare_among(&self, counted: &Ids) -> Option<usize> {
        if self.cuts.is_empty() {
            return self.spare_of(counted);
        }
        // Any voter may have the longest log, so an election needs a majority without a cut link.
        let needs_election = self.needs_leader && self.leader.is_none();
        let reached = |&caller: &u64| match needs_election {
            true => self.cuts.fully_linked(caller, counted),
            false => self.cuts.reached(caller, counted),
        };
        let callers = counted.iter().chain(&self.leader);
        callers.filter_map(|caller| self.spare_of(&reached(caller))).max()
    }

    fn spare_of(&self, counted: &Ids) -> Option<usize> {
        let spare = |set: &Ids| {
            set.intersection(counted).count().checked_sub(set.len().max(self.voters_min) / 2 + 1)
        };
        self.sets.iter().map(spare).min().flatten()
    }

    /// Returns the reason why the part is not known to serve, if there is one.
    pub(super) fn obstacle(&self) -> Option<&'static str> {
        if !self.sets.is_empty() && self.spare().is_none() {
            Some(if self.may_have_majority() { "too few voters report" } else { "no majority" })
        } else if self.silent_leader.is_some() {
            Some("the tool cannot ask the leader")
        } else if self.lacks_leader {
            Some("no leader")
        } else {
            self.is_ready_nowhere.then_some("ready on no node")
        }
    }

    pub(super) fn state(&self) -> State {
        let is_lost = !self.sets.is_empty() && !self.may_have_majority();
        match self.obstacle() {
            Some(_) if is_lost => State::Down,
            Some(_) if self.silent_leader.is_some() || !self.unknown.is_empty() => State::Unknown,
            Some(_) => State::Down,
            None if self.answering.len() != self.size() => State::Degraded,
            None if self.warnings.is_empty() && self.cuts.is_empty() => State::Ok,
            None => State::Degraded,
        }
    }
}
