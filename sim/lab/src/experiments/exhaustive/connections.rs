//! A model checker for RPC flow control (`docs/protocol.md` §5.12.10). It explores every order of
//! steps of two connected `Connection` state machines, whose applications call each other.
//!
//! A step is one `Act`: a write, a read, an event taken by an application, an answer, an answer
//! taken, a cancelled call, a step of a channel's task or sender, or time passing until the next
//! timer. Time passes when nothing else can happen. Up to `hurries` times it also passes earlier,
//! so that a timer overtakes bytes in flight. The search is depth first.
//!
//! Two states are equal if their 128-bit hashes are. The hash covers the state machines with their
//! private fields, their receive buffers, the bytes in flight, the applications, and the time. HLC
//! timestamps are frozen.
//!
//! In a *final* state every call has ended, every channel is flushed, and the connection is still
//! open. A state is *stuck* if no final state can be reached from it without cancelling a call. A
//! lost, repeated or reordered one-way message also makes a state stuck, as does a refused call in
//! a story that allows none. So does a message that its channel counts as settled before its
//! handler has started.
//!
//! The story in which both ends wait for a stream's slot has more states than `--states-max`
//! allows. In that story, the search finds only total deadlocks.

mod channel;
mod pair;
mod steps;
mod stories;
mod summary;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use steps::Steps;
pub use stories::{Defect, Story, stories};
use summary::{ACTS, Act, Summary};

/// The parameters of a search.
#[derive(Clone, Debug)]
pub struct Search {
    /// How often in one path time may pass although other steps are possible.
    pub hurries: u32,
    /// The most calls that each end cancels in one path.
    pub drops: u32,
    /// The number of states at which the search gives up.
    pub states_max: usize,
    /// Whether to stop at the first state that has open calls and no possible step.
    pub stops_when_stuck: bool,
}

impl Default for Search {
    fn default() -> Self {
        Self { hurries: 1, drops: 1, states_max: 1_000_000, stops_when_stuck: false }
    }
}

/// The results of a search.
#[derive(Clone, Debug, Default)]
pub struct ConnectionFindings {
    /// The number of distinct states.
    pub states: usize,
    /// The number of steps taken from those states.
    pub steps: u64,
    /// The number of steps that led to a known state.
    pub merged: u64,
    /// The number of final states, in which every call has ended.
    pub ends: usize,
    /// The length of the longest path, in steps.
    pub deepest: usize,
    /// Whether every reachable state was explored.
    pub is_complete: bool,
    /// The number of explored states from which no final state can be reached.
    pub stuck: usize,
    /// The path to one stuck state, if there is one.
    pub order: Option<Vec<Act>>,
}

/// A state that the search has reached, with its parent state and the step that led to it.
struct Reached {
    parent: u32,
    act: Option<Act>,
    is_end: bool,
    /// Whether no step is possible, other than cancelling a call.
    is_over: bool,
}

/// A frame of the depth-first search: a state on the current path, and the next step to try.
struct Here {
    at: u32,
    next: usize,
    state: Summary,
}

struct Graph<'a> {
    search: &'a Search,
    story: &'a Story,
    known: BTreeMap<u128, u32>,
    reached: Vec<Reached>,
    /// The steps between states, as `(from, to)` indexes into `reached`. Cancellations are left
    /// out.
    edges: Vec<(u32, u32)>,
    way: Vec<Here>,
    found: ConnectionFindings,
}

/// Explores every order of steps of the scenario `story`, and reports its stuck states.
pub fn search(story: &Story, search: &Search) -> ConnectionFindings {
    let mut graph = Graph {
        search,
        story,
        known: BTreeMap::new(),
        reached: Vec::new(),
        edges: Vec::new(),
        way: Vec::new(),
        found: ConnectionFindings { is_complete: true, ..ConnectionFindings::default() },
    };
    graph.walk();
    graph.judge()
}

impl Graph<'_> {
    fn walk(&mut self) {
        let (mut steps, first) = Steps::new(self.story, self.search);
        self.enter(first, None);

        // The steps between the states of the current path.
        let mut acts = Vec::new();
        while let Some(here) = self.way.last_mut() {
            let state = here.state;
            let Some(nth) = (here.next..ACTS.len()).find(|&nth| state.can(ACTS[nth])) else {
                self.way.pop();
                continue;
            };
            here.next = nth + 1;

            acts.truncate(self.way.len() - 1);
            acts.push(ACTS[nth]);
            self.found.steps += 1;
            self.enter(steps.after(&acts, state), Some(ACTS[nth]));

            if self.known.len() >= self.search.states_max {
                self.found.is_complete = false;
                return;
            }
            let is_stuck = |of: &Reached| of.is_over && !of.is_end;
            if self.search.stops_when_stuck && self.reached.last().is_some_and(is_stuck) {
                self.found.is_complete = false;
                return;
            }
        }
    }

    /// Records a step to `state`. If the state is new, pushes it onto the current path.
    fn enter(&mut self, state: Summary, act: Option<Act>) {
        let parent = self.way.last().map_or(0, |here| here.at);
        let next = u32::try_from(self.reached.len()).expect("fewer than 2^32 states");
        let at = *self.known.entry(state.digest()).or_insert(next);

        // A path that cancels a call does not save a state from being stuck.
        if act.is_some_and(|act| !matches!(act, Act::Drop(_))) {
            self.edges.push((parent, at));
        }
        if at != next {
            self.found.merged += 1;
            return;
        }

        let is_end = state.is_done();
        self.reached.push(Reached { parent, act, is_end, is_over: state.is_over() });
        // The search takes no step from a final state.
        let next = if is_end { ACTS.len() } else { 0 };
        self.way.push(Here { at, next, state });
        self.found.ends += usize::from(is_end);
        self.found.deepest = self.found.deepest.max(self.way.len() - 1);
    }

    /// Finds the stuck states, and returns the results. After an incomplete search, only states
    /// without a possible step count as stuck.
    fn judge(mut self) -> ConnectionFindings {
        self.found.states = self.reached.len();

        let mut is_good: Vec<bool> = self.reached.iter().map(|state| state.is_end).collect();
        if self.found.is_complete {
            self.mark_predecessors(&mut is_good);
        } else {
            for (is_good, state) in is_good.iter_mut().zip(&self.reached) {
                *is_good |= !state.is_over;
            }
        }

        self.found.stuck = is_good.iter().filter(|is_good| !**is_good).count();
        self.found.order = is_good.iter().position(|is_good| !is_good).map(|at| self.way_to(at));
        self.found
    }

    /// Marks each state from which a path leads to a marked state. It follows the edges backwards.
    fn mark_predecessors(&mut self, is_marked: &mut [bool]) {
        self.edges.sort_unstable_by_key(|&(_, to)| to);

        let mut open: Vec<u32> = Vec::new();
        for (at, &is_start) in (0..).zip(is_marked.iter()) {
            if is_start {
                open.push(at);
            }
        }

        while let Some(state) = open.pop() {
            let first = self.edges.partition_point(|&(_, to)| to < state);
            let inbound = self.edges[first..].iter().take_while(|&&(_, to)| to == state);
            for &(from, _) in inbound {
                if !is_marked[from as usize] {
                    is_marked[from as usize] = true;
                    open.push(from);
                }
            }
        }
    }

    fn way_to(&self, mut at: usize) -> Vec<Act> {
        let mut way = Vec::new();
        while let Some(act) = self.reached[at].act {
            way.push(act);
            at = self.reached[at].parent as usize;
        }
        way.reverse();
        way
    }
}
