//! Many seeds, on several threads with one world each, until one fails.

use std::collections::BTreeMap;
use std::ops::ControlFlow::{Break, Continue};
use std::ops::Range;
use std::sync::Mutex;

use chinwag_core::rng::mix;

use crate::base::pool::{self, lock};
use crate::base::repeat::{CAUSES, Twice};
use crate::base::trace::digest;
use crate::checker::Violation;
use crate::checker::tally::EVENT_NAMES;
use crate::fault::FAMILIES;
use crate::fault::swarm::odd_families;
use crate::search::run::{Failure, Faults, RunOutcome, Scenario, run};

/// So many seeds of the swarm reach every family of faults and every kind of event, or the search
/// was vacuous.
const REACHES_ALL_FROM: u64 = 200;
/// Events that a search need not reach: one needs a rival or a forgery, the other a small cluster.
const RARE: [&str; 2] = ["conflict", "isolated"];

/// What a search over seeds came to.
#[derive(Clone, Debug, Default)]
pub struct Search {
    /// Seeds that were run.
    pub seeds: u64,
    /// Things that happened in them.
    pub events: u64,
    /// One hash over the hashes of all runs, whatever the order they ended in.
    pub hash: u64,
    /// How often each family of faults took effect.
    pub applied: BTreeMap<&'static str, u64>,
    /// In how many seeds each family of faults took effect.
    pub applied_seeds: BTreeMap<&'static str, u64>,
    /// How often each kind of event was emitted.
    pub emitted: BTreeMap<&'static str, u64>,
    /// The longest calm, in nanoseconds, until a run's views were the truth.
    pub healed_max: u64,
    /// The sum over all runs of the time until views were correct, in nanoseconds.
    pub healed_sum: u64,
    /// Deaths of the living, all of them excused by faults.
    pub false_deaths: u64,
    /// The same by the family of faults that excused them.
    pub excused: BTreeMap<&'static str, u64>,
    /// The failing seeds, lowest first, with what failed.
    pub failures: Vec<(u64, RunOutcome)>,
}

/// Runs `scenario` under every seed of a range on `jobs` threads, until `failures_max` have failed.
/// Seeds that `twice` names run twice, and fail if the two runs are not the same.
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

/// Returns the outcome of two runs of one seed: the first, failed if the second is not the same.
fn compare(one: RunOutcome, other: RunOutcome) -> RunOutcome {
    if other.failure.is_some() {
        return other;
    }
    let has_parted = one.hash != other.hash;
    let failure = has_parted.then(|| Failure {
        violation: Violation {
            oracle: "determinism",
            detail: format!("two runs of this seed were not the same. {CAUSES}"),
        },
        at: one.virtual_nanos,
        event: one.tally.events,
    });
    RunOutcome { failure, ..one }
}

impl Search {
    fn add(&mut self, seed: u64, outcome: RunOutcome) {
        self.seeds += 1;
        self.events += outcome.tally.events;
        self.hash =
            self.hash.wrapping_add(mix(mix(seed) ^ digest(outcome.hash.to_string().as_bytes())));
        for (&family, count) in &outcome.applied {
            *self.applied.entry(family).or_default() += count;
            *self.applied_seeds.entry(family).or_default() += 1;
        }
        for (name, count) in EVENT_NAMES.iter().zip(outcome.tally.emitted) {
            *self.emitted.entry(name).or_default() += count;
        }
        let healed = outcome.healed.unwrap_or(0);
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

    /// What a search of these faults should have reached and did not, if they are a whole swarm.
    pub fn unreached_of(&self, faults: &Faults) -> Vec<&'static str> {
        match faults {
            Faults::Swarm(None) => self.unreached(&FAMILIES),
            Faults::Odd(None) => self.unreached(&odd_families()),
            _ => Vec::new(),
        }
    }

    /// What a search of a swarm of these families should have reached and did not; nothing is asked
    /// of few seeds.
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
