//! Runs a scenario under many seeds, on several threads with one simulated cluster each, until a
//! seed fails.

use std::collections::BTreeMap;
use std::ops::ControlFlow::{Break, Continue};
use std::ops::Range;
use std::sync::Mutex;
use std::time::Duration;

use chinwag_core::rng::mix;
use chinwag_sim::__internals::base::pool::{self, lock};
use chinwag_sim::__internals::base::repeat::{Twice, causes};
use chinwag_sim::__internals::base::time::SimTime;
use chinwag_sim::__internals::base::trace::digest;
use chinwag_sim::__internals::checker::counters::EVENT_NAMES;
use chinwag_sim::__internals::checker::{Oracle, Violation};
use chinwag_sim::__internals::fault::{FAMILIES, ODD_FAMILIES};

use crate::search::run::{Failure, Faults, RunOutcome, Scenario, run};

/// The number of seeds from which a search of a swarm must have covered every fault family and
/// every kind of event. Otherwise the search fails as vacuous.
const REACHES_ALL_FROM: u64 = 200;
/// The kinds of events that a search need not cover. `conflict` needs a duplicate id or a forgery,
/// and `isolated` needs a small cluster.
const RARE: [&str; 2] = ["conflict", "isolated"];

/// The totals and the failures of a search over many seeds.
#[derive(Clone, Debug, Default)]
pub struct Search {
    /// The number of seeds that were run.
    pub seeds: u64,
    /// The number of simulator events in all runs together.
    pub events: u64,
    /// A hash of the trace hashes of all runs, independent of the order in which they finished.
    pub hash: u64,
    /// The number of times that each fault family took effect.
    pub applied: BTreeMap<&'static str, u64>,
    /// The number of seeds in which each fault family took effect.
    pub applied_seeds: BTreeMap<&'static str, u64>,
    /// The number of membership events emitted, by kind.
    pub emitted: BTreeMap<&'static str, u64>,
    /// The longest time that a run's views took to become correct after its last fault.
    pub healed_max: Duration,
    /// The sum over all runs of the time until views were correct.
    pub healed_sum: Duration,
    /// The number of times that a running member was declared dead, each of which a fault must
    /// excuse.
    pub false_deaths: u64,
    /// `false_deaths`, split by the fault family that excused them.
    pub excused: BTreeMap<&'static str, u64>,
    /// The failing seeds in ascending order, each with the outcome of its run.
    pub failures: Vec<(u64, RunOutcome)>,
}

/// Runs `scenario` under each of `seeds` on `jobs` threads, until `failures_max` seeds have failed.
/// The seeds that `twice` selects run twice, and fail if the two runs differ. `progress` receives
/// the number of finished seeds.
pub fn search(
    scenario: &Scenario,
    seeds: Range<u64>,
    jobs: usize,
    twice: Twice,
    failures_max: usize,
    progress: &(dyn Fn(u64) + Sync),
) -> Search {
    let total = Mutex::new(Search::default());
    pool::for_each(seeds.clone(), jobs, |seed| {
        let scenario = Scenario { seed, ..scenario.clone() };
        let mut outcome = run(&scenario);
        if twice.holds(seed - seeds.start) && outcome.failure.is_none() {
            outcome = compare(outcome, run(&scenario));
        }

        let mut total = lock(&total);
        total.add(seed, outcome);
        progress(total.seeds);
        if total.failures.len() < failures_max { Continue(()) } else { Break(()) }
    });

    let mut total = std::mem::take(&mut *lock(&total));
    total.failures.sort_by_key(|(seed, _)| *seed);
    total
}

/// Combines two runs of one seed. Returns `other` if it failed, and otherwise `one`, with a
/// `determinism` failure if their trace hashes differ.
fn compare(one: RunOutcome, other: RunOutcome) -> RunOutcome {
    if other.failure.is_some() {
        return other;
    }
    if one.hash == other.hash {
        return one;
    }

    let detail = format!("two runs of this seed were not the same. {}", causes());
    let violation = Violation { oracle: Oracle::Determinism, detail };
    let failure =
        Failure { violation, at: SimTime::after(one.virtual_time), event: one.counters.events };
    RunOutcome { failure: Some(failure), ..one }
}

impl Search {
    fn add(&mut self, seed: u64, outcome: RunOutcome) {
        self.seeds += 1;
        self.events += outcome.counters.events;

        // A sum does not depend on the order in which the threads finish their runs.
        let of_trace = digest(outcome.hash.to_string().as_bytes());
        self.hash = self.hash.wrapping_add(mix(mix(seed) ^ of_trace));

        for (&family, count) in &outcome.applied {
            *self.applied.entry(family).or_default() += count;
            *self.applied_seeds.entry(family).or_default() += 1;
        }
        for (name, count) in EVENT_NAMES.iter().zip(outcome.counters.emitted) {
            *self.emitted.entry(name).or_default() += count;
        }

        let healed = outcome.healed.unwrap_or_default();
        self.healed_max = healed.max(self.healed_max);
        self.healed_sum += healed;

        self.false_deaths += outcome.false_deaths;
        for (&cause, count) in &outcome.excused {
            *self.excused.entry(cause).or_default() += count;
        }

        if outcome.failure.is_some() {
            self.failures.push((seed, outcome));
        }
    }

    /// Returns the fault families and event kinds that this search should have covered but did not.
    /// The list is empty unless `faults` is a complete swarm.
    pub fn unreached_of(&self, faults: &Faults) -> Vec<&'static str> {
        match faults {
            Faults::Swarm(None) => self.unreached(&FAMILIES),
            Faults::Odd(None) => self.unreached(&ODD_FAMILIES),
            _ => Vec::new(),
        }
    }

    /// Returns those of `families` that never took effect, and the expected kinds of events that
    /// were never emitted. The list is empty if the search ran too few seeds to expect them all.
    pub fn unreached(&self, families: &[&'static str]) -> Vec<&'static str> {
        if self.seeds < REACHES_ALL_FROM {
            return Vec::new();
        }

        let families = families.iter().filter(|family| !self.applied.contains_key(*family));
        let emitted = EVENT_NAMES
            .iter()
            .filter(|name| self.emitted.get(*name).is_none_or(|&count| count == 0));
        families.chain(emitted.filter(|name| !RARE.contains(name))).copied().collect()
    }
}
