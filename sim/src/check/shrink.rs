//! Shrinks the run of a failing seed, without removing faults that the test relies on.
//!
//! A test may assert the effect of a fault: it calls `crash(4)`, and then asserts that four nodes
//! are left. That assertion also fails without the crash, but for another reason. So a fault that
//! the test schedules itself is dropped or weakened only if the same change does not make a passing
//! seed fail at that assertion.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use super::outcome::{Failed, FailureKey, SWARM_FIRST, StoryOutcome};
use super::story::{BoxedStory, Cutoff, RunInput, run_story};
use super::token::{Chance, KeptFault, Token};
use crate::base::deadline::Deadline;
use crate::base::minimise::{Minimised, Parts, TIME_MAX, TimeLimit, minimise_while};
use crate::base::time::SimTime;
use crate::fault::Scheduled;

/// The most runs spent on shrinking a failing seed, which take some seconds. Each may need one more
/// run of the passing control seed.
const RUNS_MAX: usize = 150;
/// The number of seeds on each side of the failing one that are tried to find one that passes.
const NEIGHBOURS: u64 = 4;
/// A run is abandoned after this multiple of the failing run's virtual time, plus [`SLACK`].
/// Without one of its faults, a story can wait for that fault's effect for a virtual hour.
const LONGER_MAX: u32 = 3;
const SLACK: Duration = Duration::from_mins(1);

/// The result of shrinking a failing run.
pub(super) struct Shrunk {
    pub(super) input: RunInput,
    /// The token of the run before shrinking.
    pub(super) original: Token,
    /// Whether shrinking dropped or weakened the test's own faults without a passing seed as a
    /// control. The shrunk run may then fail only because the test relies on those faults.
    pub(super) may_prove_nothing: bool,
    pub(super) needed: Needed,
}

/// The parts of a run whose removal alone ends its failure, or gives the control seed the same
/// failure. Shrinking may stop before it has tried every part.
#[derive(Default)]
pub(super) struct Needed {
    pub(super) faults: BTreeSet<usize>,
    pub(super) chance: Vec<Chance>,
}

impl Needed {
    /// Records that the run `failing` has the failure, and the smaller run `passing` does not.
    fn learn(&mut self, failing: &Token, passing: &Token) {
        let numbers =
            |of: &Token| BTreeSet::from_iter(of.kept.iter().flatten().map(|kept| kept.number));
        let dropped = &numbers(failing) - &numbers(passing);
        if dropped.len() == 1 {
            self.faults.extend(dropped);
        }

        // Shrinking only appends to `calm`, so the new entries are at its end.
        if let [switched_off] = passing.calm[failing.calm.len()..] {
            self.chance.push(switched_off);
        }
    }
}

/// Shrinks a failing run: drops each fault and source of randomness that the failure does not need,
/// and shortens and weakens the remaining faults.
pub(super) fn shrink(input: &RunInput, story: &BoxedStory<'_>) -> Shrunk {
    let mut limit = TimeLimit::start();
    let deadline = Deadline::after(TIME_MAX);
    let outcome = run_story(input, story);
    let runner = Runner { story, usual: outcome.ended_at.elapsed(), deadline };
    let original = input.token.clone();

    // A candidate counts only if it fails at the same assertion or oracle.
    let key = outcome.failed.map(Failed::key);
    let kept = keep_all(&outcome.faults);
    let all =
        RunInput { token: Token { kept: Some(kept), ..input.token.clone() }, ..input.clone() };
    let control = Control::find(input.token.seed, key.as_ref(), runner);

    let mut needed = Needed::default();
    let mut smallest = all.token.clone();
    let mut fails = |input: &RunInput| {
        let outcome = runner.run(&input.token);
        let is_alike = key.is_some() && outcome.failed.map(Failed::key) == key;
        let proves = || control.as_ref().is_none_or(|control| control.passes(&input.token));
        let is_smaller = is_alike && proves();

        // A run that the deadline has cut short shows nothing.
        if deadline.has_passed() {
            return None;
        }
        if !is_smaller {
            needed.learn(&smallest, &input.token);
            return None;
        }
        smallest = input.token.clone();
        Some(outcome.faults)
    };

    // One run can drop all faults that have not begun.
    let mut used = all.clone();
    used.token.kept.get_or_insert_default().retain(|kept| !outcome.unused.contains(&kept.number));
    let of_used = if outcome.unused.is_empty() { None } else { fails(&used) };
    let (first, faults) = match of_used {
        Some(faults) => (used, faults),
        None => (all.clone(), outcome.faults),
    };

    let may_run = |best: &Minimised<RunInput, _>| best.runs < RUNS_MAX && limit.allows(best);
    let small = minimise_while(first, faults, may_run, fails).scenario;
    let may_prove_nothing = control.is_none() && named(&small.token) != named(&all.token);
    Shrunk { input: small, original, may_prove_nothing, needed }
}

/// Returns the entries of a token that keep each of `faults` unchanged.
fn keep_all(faults: &BTreeMap<usize, Scheduled>) -> Vec<KeptFault> {
    faults.keys().map(|&number| KeptFault::all_of(number)).collect()
}

/// Returns the kept faults of `token` that the test schedules itself, without those of a swarm.
fn named(token: &Token) -> Vec<KeptFault> {
    let kept = token.kept.iter().flatten();
    kept.filter(|kept| kept.number < SWARM_FIRST).cloned().collect()
}

/// Runs variants of a story, and abandons those that take far too long.
#[derive(Clone, Copy)]
struct Runner<'a, 's> {
    story: &'a BoxedStory<'s>,
    /// The virtual time of the run that the variants are made from.
    usual: Duration,
    deadline: Deadline,
}

impl Runner<'_, '_> {
    fn run(self, token: &Token) -> StoryOutcome {
        let at = SimTime::after(self.usual.saturating_mul(LONGER_MAX)) + SLACK;
        let cutoff = Some(Cutoff { at, deadline: self.deadline });
        run_story(&RunInput { token: token.clone(), traces: false, cutoff }, self.story)
    }
}

/// A passing seed, used as a control. If a shrinking step makes it fail in the same way, the test
/// relies on the removed fault.
struct Control<'a, 's> {
    token: Token,
    runner: Runner<'a, 's>,
    /// The failure of the seed that is being shrunk.
    key: Option<&'a FailureKey>,
    /// A cache of the tokens already run, and whether each passed.
    tried: RefCell<Vec<(Token, bool)>>,
}

impl<'a, 's> Control<'a, 's> {
    /// Returns the nearest passing seed below `seed`, or else above it, within `NEIGHBOURS` seeds.
    fn find(seed: u64, key: Option<&'a FailureKey>, failing: Runner<'a, 's>) -> Option<Self> {
        let before = (seed.saturating_sub(NEIGHBOURS)..seed).rev();
        let after = (1..=NEIGHBOURS).filter_map(|more| seed.checked_add(more));

        for seed in before.chain(after) {
            if failing.deadline.has_passed() {
                break;
            }

            // A seed that passes can take far longer than one that fails early.
            let outcome = Runner { usual: Duration::MAX, ..failing }.run(&Token::of(seed));
            if outcome.failed.is_none() {
                let token = Token { kept: Some(keep_all(&outcome.faults)), ..Token::of(seed) };
                let runner =
                    Runner { usual: failing.usual.max(outcome.ended_at.elapsed()), ..failing };
                return Some(Self { token, runner, key, tried: RefCell::default() });
            }
        }
        None
    }

    /// Returns whether the control seed avoids the failure when it is shrunk like `of`: with the
    /// same faults of the test, and the same randomness switched off. Its own swarm faults are
    /// unchanged.
    fn passes(&self, of: &Token) -> bool {
        let own = self.token.kept.iter().flatten().filter(|kept| kept.number >= SWARM_FIRST);
        let kept = named(of).into_iter().chain(own.cloned()).collect();
        let token = Token { kept: Some(kept), calm: of.calm.clone(), ..self.token };
        if token == self.token {
            return true;
        }

        if let Some((_, passes)) = self.tried.borrow().iter().find(|(tried, _)| *tried == token) {
            return *passes;
        }

        let outcome = self.runner.run(&token);
        let passes = outcome.failed.map(Failed::key).as_ref() != self.key;
        self.tried.borrow_mut().push((token, passes));
        passes
    }
}

impl Parts for RunInput {
    /// The faults that the run scheduled, by number, after shortening and weakening.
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
            // The run failed before this fault was scheduled, so it can be dropped but not
            // weakened.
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
