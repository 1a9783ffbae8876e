//! A model checker for membership: it explores every order of deliveries and timeouts in a cluster
//! of two or three nodes, to a bounded depth.
//!
//! A step is one delivery, one timer, one crash or one restart. [`Choices`] picks the next step,
//! and choice 0 is the normal course of events. There is no shared time: a node's clock only
//! advances when one of its own timers fires. So a node may be any amount faster than another, and
//! a payload any amount late. A breadth-first search replays every prefix of choices up to the
//! depth, and expands each state once.
//!
//! Two states are equal if their 128-bit hashes are. The hash covers the state machines with their
//! private fields, their clocks, the payloads in flight, and the oracles' state. So states that can
//! behave differently are never merged, unless hashes collide. Equivalent states may be counted
//! twice.
//!
//! After the cluster has joined, `crashes`, `restarts` and `suspicions` limit how many of each can
//! happen. A branch that exceeds `suspicions` is pruned and counted.
//!
//! The configuration is `lan`, with one-round suspicions and each rumour sent once. From the last
//! states, the cluster must heal within 300 s.
//!
//! The safety oracles run in every state. The search cannot check that healthy members stay alive,
//! because any payload may be late.

mod cluster;
pub mod connections;
mod digest;

use std::collections::BTreeSet;
use std::time::Duration;

use chinwag_core::membership::Config;
use chinwag_sim::__internals::base::choices::{Choices, Key, Odds, Site};
use chinwag_sim::__internals::checker::counters::EVENT_NAMES;
use chinwag_sim::__internals::checker::{Check, Oracle, Violation};
use cluster::Cluster;
use serde_json::{Value, json};

use crate::checker::mutant::Mutant;

/// The most steps allowed for the initial join. A fault-free cluster of three needs far fewer.
const JOIN_STEPS_MAX: usize = 10_000;
/// The time, by its own clocks, in which a cluster must converge once faults end. That is
/// enough for a reconnection or two, and an exchange of member tables.
const HEALS_WITHIN: Duration = Duration::from_mins(5);

/// The parameters of a search.
#[derive(Clone, Debug)]
pub struct Search {
    /// The number of nodes: two or three.
    pub nodes: usize,
    /// The number of steps to explore after the cluster has joined.
    pub depth: usize,
    /// The most crashes in one path.
    pub crashes: u32,
    /// Whether the host of a crashed process stays up, closes its connections and refuses new ones.
    pub kills: bool,
    /// The most restarts of crashed processes in one path.
    pub restarts: u32,
    /// The most suspicions in one path. Each suspected `(node, epoch, incarnation)` counts once.
    pub suspicions: usize,
    /// The number of states at which the search gives up.
    pub states_max: usize,
    /// Whether to check that every state at the full depth converges once faults end.
    pub heals: bool,
    /// The configuration of each node.
    pub config: Config,
    /// A defect to inject, to show that the oracles detect it.
    pub mutant: Option<Mutant>,
}

/// Three nodes, one suspicion, one crash and one restart. A suspicion lasts one round of probes, so
/// that it can expire within the `depth` steps explored. To save steps, each rumour is gossiped
/// once, and the periodic table exchange is far in the future.
impl Default for Search {
    fn default() -> Self {
        let config = Config {
            // The smallest valid value.
            pause_forgiven: 2 * Config::lan().probe_timeout_max,
            suspicion_max_mult: 1,
            retransmit_mult: 1,
            sync_interval_min: Duration::from_secs(30),
            ..Config::lan()
        };
        Self {
            nodes: 3,
            depth: 6,
            crashes: 1,
            kills: false,
            restarts: 1,
            suspicions: 1,
            states_max: 5_000_000,
            heals: true,
            config,
            mutant: None,
        }
    }
}

/// A violation, and the path that leads to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Counterexample {
    /// The invariant that was broken.
    pub violation: Violation,
    /// The choice made at each step of the path.
    pub order: Vec<u32>,
}

/// The results of a search.
#[derive(Clone, Debug, Default)]
pub struct ClusterFindings {
    /// The number of distinct states, indexed by the fewest steps needed to reach them.
    pub states: Vec<usize>,
    /// The number of steps taken from those states.
    pub steps: u64,
    /// The number of steps that led to a known state.
    pub merged: u64,
    /// The number of steps pruned because they exceeded `Search::suspicions`.
    pub cut: u64,
    /// The number of states that were shown to converge.
    pub healed: u64,
    /// The number of membership events emitted during the search, by event name.
    pub emitted: Vec<(&'static str, u64)>,
    /// Whether the search finished, without a violation and within `Search::states_max`.
    pub is_complete: bool,
    /// The first violation found, with a shortest path to it.
    pub failure: Option<Counterexample>,
}

/// The names of the invariants that are checked in every state.
pub const INVARIANTS: [Oracle; 13] = [
    Oracle::IncarnationLattice,
    Oracle::NoForgedIncarnation,
    Oracle::SelfIsAlive,
    Oracle::OwnLife,
    Oracle::OwnersWord,
    Oracle::SuspicionTime,
    Oracle::NoResurrection,
    Oracle::EventOrder,
    Oracle::EventsFold,
    Oracle::PollContract,
    Oracle::Mtu,
    Oracle::Resources,
    Oracle::Awareness,
];

/// Explores every order of steps breadth first, until the depth, the state limit or a violation.
pub fn search(search: &Search) -> ClusterFindings {
    let mut explorer = Explorer {
        search,
        known: BTreeSet::new(),
        emitted: [0; EVENT_NAMES.len()],
        found: ClusterFindings { is_complete: true, ..ClusterFindings::default() },
    };

    match explorer.explore() {
        Ok(()) => explorer.found,
        Err(Counterexample { violation, order }) => explorer.found.failed(violation, order),
    }
}

/// A search in progress. It names a state by the choices that lead to it.
struct Explorer<'a> {
    search: &'a Search,
    /// The hashes of the states reached so far.
    known: BTreeSet<u128>,
    /// The number of events emitted so far, indexed like [`EVENT_NAMES`].
    emitted: [u64; EVENT_NAMES.len()],
    found: ClusterFindings,
}

impl Explorer<'_> {
    /// Expands the states of one depth after another.
    fn explore(&mut self) -> Result<(), Counterexample> {
        let mut start = match joined(self.search, Log::Off) {
            Ok(start) => start,
            Err(violation) => return Err(Counterexample { violation, order: Vec::new() }),
        };
        self.known.insert(start.digest());
        self.found.states.push(1);

        let mut frontier: Vec<Vec<u32>> = vec![Vec::new()];
        for _ in 0..self.search.depth {
            let mut next = Vec::new();
            for order in &frontier {
                self.expand(order, &mut next)?;
                if self.known.len() >= self.search.states_max {
                    self.found.is_complete = false;
                    break;
                }
            }

            self.found.states.push(next.len());
            self.found.emitted = EVENT_NAMES.into_iter().zip(self.emitted).collect();
            frontier = next;
            if !self.found.is_complete {
                break;
            }
        }
        Ok(())
    }

    /// Takes each step that is possible after `order`, and adds the new states to `next`.
    fn expand(&mut self, order: &[u32], next: &mut Vec<Vec<u32>>) -> Result<(), Counterexample> {
        // The number of possible steps is known only after the first replay.
        let mut choices = 1;
        let mut choice = 0;
        while choice < choices {
            let longer: Vec<u32> = order.iter().copied().chain([choice]).collect();
            let (mut cluster, count, checked) = match play(self.search, &longer) {
                Ok(played) => played,
                Err(violation) => return Err(Counterexample { violation, order: longer }),
            };
            choices = count;
            if count == 0 {
                break;
            }

            self.found.steps += 1;
            if let Err(violation) = checked {
                return Err(Counterexample { violation, order: longer });
            }

            match self.visit(&mut cluster, longer.len()) {
                Ok(true) => next.push(longer),
                Ok(false) => {}
                Err(violation) => return Err(Counterexample { violation, order: longer }),
            }
            choice += 1;
        }
        Ok(())
    }

    /// Counts the state that `cluster` has reached in `depth` steps. Returns whether the state is
    /// new and within the limit of suspicions.
    fn visit(&mut self, cluster: &mut Cluster, depth: usize) -> Result<bool, Violation> {
        for (sum, emitted) in self.emitted.iter_mut().zip(cluster.emitted) {
            *sum += emitted;
        }

        if cluster.suspected() > self.search.suspicions {
            self.found.cut += 1;
            return Ok(false);
        }
        if !self.known.insert(cluster.digest()) {
            self.found.merged += 1;
            return Ok(false);
        }

        if depth == self.search.depth && self.search.heals {
            cluster.heals(HEALS_WITHIN)?;
            self.found.healed += 1;
        }
        Ok(true)
    }
}

impl ClusterFindings {
    fn failed(mut self, violation: Violation, order: Vec<u32>) -> Self {
        self.failure = Some(Counterexample { violation, order });
        self.is_complete = false;
        self
    }

    /// Returns the number of distinct states.
    pub fn state_count(&self) -> usize {
        self.states.iter().sum()
    }

    /// Returns the results as one JSON object.
    pub fn report(&self, search: &Search, wall_s: f64) -> Value {
        let emitted: serde_json::Map<String, Value> =
            self.emitted.iter().map(|&(name, count)| (name.to_owned(), count.into())).collect();
        json!({
            "nodes": search.nodes, "depth": search.depth, "crashes": search.crashes,
            "restarts": search.restarts,
            "suspicions": search.suspicions, "states": self.state_count(),
            "states_by_depth": self.states,
            "steps": self.steps, "merged": self.merged, "cut": self.cut, "healed": self.healed,
            "emitted": emitted, "told": emitted,
            "is_complete": self.is_complete, "wall_s": wall_s,
            "invariants": if self.failure.is_none() { &INVARIANTS[..] } else { &[] },
            "failure": self.failure.as_ref().map(|failure| json!({
                "oracle": failure.violation.oracle, "detail": failure.violation.detail,
                "order": failure.order,
            })),
        })
    }
}

/// A fixed sequence of choices, one per step. Steps past its end get choice 0.
struct Order<'a>(&'a [u32]);

impl Choices for Order<'_> {
    fn choose(&mut self, key: Key, odds: Odds) -> u32 {
        self.0.get(key.nth as usize).map_or(0, |&choice| choice.min(odds.most))
    }
}

/// Replays `order` on a freshly joined cluster. Returns the cluster, the number of options at the
/// last step, and the oracles' verdict on that step.
fn play(search: &Search, order: &[u32]) -> Result<(Cluster, u32, Check), Violation> {
    let mut cluster = joined(search, Log::Off)?;
    let Some((last, before)) = order.split_last() else { return Ok((cluster, 0, Ok(()))) };

    let mut choices = Order(before);
    for nth in 0..before.len() {
        step(&mut cluster, nth, &mut choices)?;
    }

    let acts = cluster.acts();
    let count = u32::try_from(acts.len()).expect("a few");
    let checked = match acts.get(*last as usize) {
        Some(&act) => cluster.act(act),
        None => Ok(()),
    };
    Ok((cluster, count, checked))
}

fn step(cluster: &mut Cluster, nth: usize, choices: &mut dyn Choices) -> Check {
    let acts = cluster.acts();
    let Some(most) = acts.len().checked_sub(1) else { return Ok(()) };
    let nth = u32::try_from(nth).unwrap_or(u32::MAX);
    let odds = Odds::up_to(u32::try_from(most).expect("a few"));
    let choice = choices.choose(Key { site: Site::Order, who: 0, whom: 0, nth }, odds);
    cluster.act(acts[choice as usize])
}

/// Whether a cluster keeps a line of text for each step.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Log {
    Off,
    On,
}

/// Returns a new cluster in which all nodes see each other and no payload is in flight.
fn joined(search: &Search, log: Log) -> Result<Cluster, Violation> {
    let mut cluster = Cluster::new(search.nodes, &search.config, search.mutant)?;
    for nth in 0..JOIN_STEPS_MAX {
        // §4.15.2: an observer examines a lost connection only if the peer has sent a datagram.
        let has_probed = cluster.latest().elapsed() > 4 * search.config.probe_interval;
        if cluster.is_converged() && (has_probed || !search.kills) {
            cluster.kills = search.kills;
            cluster.release(search.crashes, search.restarts, log == Log::On);
            return Ok(cluster);
        }
        step(&mut cluster, nth, &mut Order(&[]))?;
    }
    Err(Violation { oracle: Oracle::Convergence, detail: "a calm cluster does not join".into() })
}

/// Runs one path of `search.depth` steps, picked by `choices`, on a joined cluster. Then checks
/// that the cluster converges, if `search.heals` is set. Returns the log lines and the verdict.
///
/// Any depth is practical: use it to replay a counterexample, or for long random walks.
///
/// # Errors
/// The first [`Violation`].
pub fn walk(search: &Search, choices: &mut dyn Choices) -> (Vec<String>, Check) {
    let mut cluster = match joined(search, Log::On) {
        Ok(cluster) => cluster,
        Err(violation) => return (Vec::new(), Err(violation)),
    };

    let mut walked = (0..search.depth).try_for_each(|nth| step(&mut cluster, nth, choices));
    if search.heals && walked.is_ok() {
        walked = cluster.heals(HEALS_WITHIN);
    }
    (cluster.lines, walked)
}

/// Runs [`walk`] with `order`, the choices of a counterexample.
///
/// # Errors
/// The first [`Violation`].
pub fn replay(search: &Search, order: &[u32]) -> (Vec<String>, Check) {
    walk(&Search { depth: order.len(), ..search.clone() }, &mut Order(order))
}

#[cfg(test)]
mod tests;
