//! [`Steps`]: runs the real state machines, and caches the result of each step of one end.
//!
//! A step of one end depends only on that end's state, the time and the bytes that it reads. So the
//! same step recurs in many states of the pair.

use std::collections::BTreeMap;

use chinwag_core::time::Instant;

use super::pair::Pair;
use super::summary::{Act, EndSummary, PipeSummary, Summary};
use super::{Search, Story};

/// The cache key of one end's step: the act, the end's hash, the time, and the pipe that it uses.
type Cause = (Act, u128, Instant, Option<PipeSummary>);

pub(super) struct Steps<'a> {
    story: &'a Story,
    search: &'a Search,
    known: BTreeMap<Cause, (EndSummary, Option<PipeSummary>)>,
    pair: Pair,
    /// The acts that have been applied to `pair`, in order.
    played: Vec<Act>,
}

impl<'a> Steps<'a> {
    /// Creates an empty step cache for `story`, and returns it with the initial state.
    pub(super) fn new(story: &'a Story, search: &'a Search) -> (Self, Summary) {
        let pair = Pair::new(story, search);
        let first = pair.summary(search.hurries);
        (Self { story, search, known: BTreeMap::new(), pair, played: Vec::new() }, first)
    }

    /// Returns the state after the path `way`, given the `state` before its last act.
    pub(super) fn after(&mut self, way: &[Act], mut state: Summary) -> Summary {
        let Some(&act) = way.last() else { return state };
        let pipe = match act {
            Act::Write(at) => Some(1 - at),
            Act::Read(at) => Some(at),
            _ => None,
        };
        if act == Act::Pass {
            state.pass_time();
        }

        for at in act.ends() {
            let cause = (act, state.ends[at].digest, state.now, pipe.map(|at| state.pipes[at]));
            let (end, bytes) = if let Some(&effect) = self.known.get(&cause) {
                effect
            } else {
                self.play(way);
                let effect = (self.pair.end(at), pipe.map(|at| self.pair.pipe(at)));
                self.known.insert(cause, effect);
                effect
            };

            state.ends[at] = end;
            if let Some((at, bytes)) = pipe.zip(bytes) {
                state.pipes[at] = bytes;
            }
        }
        state
    }

    /// Advances `pair` to the end of the path `way`. The state machines cannot be cloned, so they
    /// are rebuilt unless their history is a prefix of `way`.
    fn play(&mut self, way: &[Act]) {
        if !way.starts_with(&self.played) {
            self.pair = Pair::new(self.story, self.search);
            self.played.clear();
        }
        for &act in &way[self.played.len()..] {
            self.pair.act(act);
            self.played.push(act);
        }
    }
}
