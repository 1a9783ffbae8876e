//! [`Coverage`]: what the seeds of a passing test have tested.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::outcome::{Partitions, StoryOutcome};
use crate::checker::finding::Finding;
use crate::fault::FaultKind;
use crate::node::Terminations;

/// The number of terminations of a host from which it is suspicious that none was clean.
const TERMINATIONS_TO_WARN: u64 = 3;

/// The faults of chaos, the terminations and the points in all seeds of a test.
#[derive(Default)]
pub(super) struct Coverage {
    /// The count of each kind that some seed has allowed.
    kinds: BTreeMap<FaultKind, Count>,
    /// The terminations of each host.
    terminations: BTreeMap<usize, Terminations>,
    /// The count of each point that some seed has reached.
    points: BTreeMap<&'static str, Count>,
    demanded_points: BTreeSet<String>,
    /// Whether some seed does not tolerate [`Finding::NoHosts`].
    needs_hosts: bool,
    has_spawned: bool,
    pub(super) partitions: Partitions,
}

#[derive(Default)]
struct Count {
    times: u64,
    seeds: u64,
}

impl Count {
    /// Adds a seed in which the event has happened this many `times`.
    fn add_seed(&mut self, times: u64) {
        self.times += times;
        self.seeds += u64::from(times > 0);
    }
}

impl Coverage {
    pub(super) fn add(&mut self, outcome: &StoryOutcome) {
        self.needs_hosts |= !outcome.tolerated.contains(&Finding::NoHosts);
        self.has_spawned |= outcome.has_spawned;

        if outcome.tolerated.contains(&Finding::EmptyPartition) {
            self.partitions.merge(outcome.partitions.without_empty());
        } else {
            self.partitions.merge(outcome.partitions);
        }

        for (&kind, &faults) in &outcome.begun {
            self.kinds.entry(kind).or_default().add_seed(faults);
        }

        for (&name, &times) in &outcome.points {
            self.points.entry(name).or_default().add_seed(times);
        }
        self.demanded_points.extend(outcome.demanded_points.iter().cloned());

        for (host, terminations) in outcome.terminations.iter().enumerate() {
            *self.terminations.entry(host).or_default() += *terminations;
        }
    }

    /// Returns whether the story should have started a host or spawned a task, and no seed has.
    pub(super) const fn lacks_hosts(&self) -> bool {
        self.needs_hosts && !self.has_spawned
    }

    pub(super) fn is_empty(&self) -> bool {
        self.kinds.is_empty() && self.points.is_empty() && self.demanded_points.is_empty()
    }

    /// Returns the demanded points that no seed has reached.
    pub(super) fn missed_points(&self) -> Vec<&str> {
        let demanded = self.demanded_points.iter().map(String::as_str);
        demanded.filter(|name| !self.points.contains_key(name)).collect()
    }

    /// Describes a host whose shutdown has never worked, if there is one. A single run cannot show
    /// that, because its faults may be the cause.
    pub(super) fn describe_broken_shutdown(&self) -> Option<String> {
        let is_broken = |counts: &Terminations| {
            counts.clean == 0 && counts.failed + counts.killed >= TERMINATIONS_TO_WARN
        };
        let (host, counts) = self.terminations.iter().find(|(_, counts)| is_broken(counts))?;
        Some(format!("the program on host {host} never terminates cleanly: {}", describe(counts)))
    }

    fn write_faults(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\n  {:<16}{:>8}{:>8}", "kind", "faults", "seeds")?;
        for kind in FaultKind::all() {
            write!(f, "\n  {:<16}", format!("{kind:?}"))?;
            match self.kinds.get(&kind) {
                None => f.write_str("  not tested: left out")?,
                Some(Count { times: 0, .. }) => f.write_str("  not tested: never happened")?,
                Some(Count { times, seeds }) => write!(f, "{times:>8}{seeds:>8}")?,
            }
        }

        let mut all = Terminations::default();
        for of_host in self.terminations.values() {
            all += *of_host;
        }
        write!(f, "\n  programs asked to terminate: {}", describe(&all))
    }

    fn write_points(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let missed = self.missed_points();
        let names = self.points.keys().chain(&missed);
        let Some(longest) = names.map(|name| name.chars().count()).max() else { return Ok(()) };
        let width = longest.max(14) + 2;

        write!(f, "\n  {:<width$}{:>8}{:>8}", "point", "times", "seeds")?;
        for (name, Count { times, seeds }) in &self.points {
            write!(f, "\n  {name:<width$}{times:>8}{seeds:>8}")?;
        }
        for name in missed {
            write!(f, "\n  {name:<width$}  never reached")?;
        }
        Ok(())
    }
}

/// Formats the tables of faults and of points. Each line begins with a line break.
impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.kinds.is_empty() {
            self.write_faults(f)?;
        }
        self.write_points(f)
    }
}

fn describe(Terminations { clean, failed, killed }: &Terminations) -> String {
    format!("{clean} exited cleanly, {failed} with an error, {killed} killed as too slow")
}
