//! Making a failing seed small, without taking away what the test expects.
//!
//! A test may assert what a fault does: `crash(4)`, and then that four are left. If that fails, it
//! fails in the same place without the crash, for another reason. So a fault that the story asks
//! for by name is taken away, or made less, only if a seed that passes does not fail in that place
//! without it.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;

use super::story::{BoxedStory, Failed, FailureKey, RunInput, SWARM_FIRST, run_story};
use super::token::{Chance, KeptFault, Token};
use crate::base::minimise::{Parts, minimise};
use crate::fault::Scheduled;

/// Runs that making a failing seed small takes at most: some seconds. Those of the seed that passes
/// come on top, at most one for each.
const RUNS_MAX: usize = 150;
/// Seeds on either side of the failing one that are tried to find one that passes.
const NEIGHBOURS: u64 = 4;

/// What is left of a failing run.
pub(super) struct Shrunk {
    pub(super) input: RunInput,
    /// Faults were taken away that the test may expect: no seed passes, so nothing can be
    /// concluded.
    pub(super) may_prove_nothing: bool,
}

/// Leaves out every fault and every kind of chance that the failure does not need, and takes as
/// little as it needs of the rest.
pub(super) fn shrink(input: &RunInput, story: &BoxedStory<'_>) -> Shrunk {
    let outcome = run_story(input, story);
    // Another assertion of the story is another failure.
    let what = outcome.failed.map(Failed::what);
    let kept = outcome.faults.keys().map(|&number| KeptFault::all_of(number)).collect();
    let all =
        RunInput { token: Token { kept: Some(kept), ..input.token.clone() }, ..input.clone() };
    let control = Control::find(input.token.seed, what.as_ref(), story);
    let fails = |input: &RunInput| {
        let outcome = run_story(input, story);
        let is_alike = what.is_some() && outcome.failed.map(Failed::what) == what;
        let proves = || control.as_ref().is_none_or(|control| control.passes(&input.token));
        (is_alike && proves()).then_some(outcome.faults)
    };
    let small = minimise(all.clone(), outcome.faults, RUNS_MAX, fails).scenario;
    let may_prove_nothing = control.is_none() && named(&small.token) != named(&all.token);
    Shrunk { input: small, may_prove_nothing }
}

/// What is kept of the faults that the story asks for by name.
fn named(token: &Token) -> Vec<KeptFault> {
    let kept = token.kept.iter().flatten();
    kept.filter(|kept| kept.number < SWARM_FIRST).cloned().collect()
}

/// A seed that passes, to see what the test expects.
struct Control<'a, 's> {
    token: Token,
    story: &'a BoxedStory<'s>,
    /// How the other seed fails.
    what: Option<&'a FailureKey>,
    /// What was tried already, and whether it passed.
    tried: RefCell<Vec<(Token, bool)>>,
}

impl<'a, 's> Control<'a, 's> {
    /// The nearest one before `seed`, else after it.
    fn find(seed: u64, what: Option<&'a FailureKey>, story: &'a BoxedStory<'s>) -> Option<Self> {
        let before = (seed.saturating_sub(NEIGHBOURS)..seed).rev();
        let after = (1..=NEIGHBOURS).filter_map(|more| seed.checked_add(more));
        before.chain(after).find_map(|seed| {
            let outcome = run_story(&RunInput::of(seed), story);
            let kept =
                Some(outcome.faults.keys().map(|&number| KeptFault::all_of(number)).collect());
            let token = Token { kept, ..Token::of(seed) };
            outcome.failed.is_none().then(|| Self { token, story, what, tried: RefCell::default() })
        })
    }

    /// Whether this seed does not fail like the other one with as much as `of` has of the faults
    /// that the story names, and of chance. What its own swarm draws is left as it is.
    fn passes(&self, of: &Token) -> bool {
        let own = self.token.kept.iter().flatten().filter(|kept| kept.number >= SWARM_FIRST);
        let kept = named(of).into_iter().chain(own.cloned()).collect();
        let token = Token { kept: Some(kept), calm: of.calm.clone(), ..self.token };
        if token == self.token {
            return true;
        }
        let known = self.tried.borrow().iter().find(|(tried, _)| *tried == token).map(|of| of.1);
        known.unwrap_or_else(|| {
            let outcome = run_story(&RunInput { token: token.clone(), traces: false }, self.story);
            let passes = outcome.failed.map(Failed::what).as_ref() != self.what;
            self.tried.borrow_mut().push((token, passes));
            passes
        })
    }
}

impl Parts for RunInput {
    /// The faults that are left, as they are.
    type Outcome = BTreeMap<usize, Scheduled>;
    const GROUPS: &'static [&'static str] = &["faults", "chance"];

    fn count(&self, group: usize) -> usize {
        match group {
            0 => self.token.kept.as_ref().map_or(0, Vec::len),
            _ => Chance::ALL.len() - self.token.calm.len(),
        }
    }

    fn without(&self, group: usize, parts: Range<usize>) -> Option<Self> {
        let mut fewer = self.clone();
        if group == 0 {
            fewer.token.kept.as_mut()?.drain(parts);
        } else {
            let left = Chance::ALL.into_iter().filter(|kind| !self.token.calm.contains(kind));
            fewer.token.calm.extend(left.skip(parts.start).take(parts.len()));
        }
        Some(fewer)
    }

    fn simpler(&self, faults: &BTreeMap<usize, Scheduled>) -> Vec<Self> {
        let mut simpler = Vec::new();
        let kept = self.token.kept.as_deref().unwrap_or_default();
        for (at, kept) in kept.iter().enumerate() {
            // One that the failure came before is dropped, and not made less.
            let Some(applied) = faults.get(&kept.number) else { continue };
            for less in kept.less(applied) {
                let mut simple = self.clone();
                if let Some(kept) = simple.token.kept.as_mut().and_then(|kept| kept.get_mut(at)) {
                    *kept = less;
                }
                simpler.push(simple);
            }
        }
        simpler
    }
}
