//! Shrinks a failing scenario: drops parts as long as the rest still fails, and then simplifies the
//! rest.
//!
//! This module is generic over the scenario. The protocol level uses it to drop faults, nodes,
//! operations and choices (`Case`). Any scenario that can list its parts can be shrunk in the same
//! way.

use std::io::Write;
use std::ops::Range;
use std::time::Duration;

/// The real time after which shrinking stops.
pub(crate) const TIME_MAX: Duration = Duration::from_mins(1);
/// The least time between two lines of progress.
const LINE_EVERY: Duration = Duration::from_secs(5);

/// A scenario that can be shrunk by dropping or simplifying its parts.
pub trait Parts: Clone {
    /// The result of running the scenario.
    type Outcome;

    /// The names of the groups of parts, in the order in which shrinking drops them.
    const GROUPS: &'static [&'static str];

    /// Returns the number of parts in the group with index `group`.
    fn count(&self, group: usize) -> usize;

    /// Returns the scenario without the given `parts` of `group`, or `None` if they cannot be
    /// dropped.
    fn without(&self, group: usize, parts: Range<usize>) -> Option<Self>;

    /// Returns simpler variants of the scenario, such as shorter, weaker or rounder ones, with the
    /// simplest first. Repeated simplification must end after finitely many steps.
    fn simpler(&self, outcome: &Self::Outcome) -> Vec<Self>;
}

/// The result of shrinking a failing scenario.
#[derive(Clone, Debug)]
pub struct Minimised<S, T> {
    /// The smallest failing scenario found.
    pub scenario: S,
    /// The outcome of running that scenario.
    pub outcome: T,
    /// The number of runs that shrinking took.
    pub runs: usize,
}

/// The time limit of shrinking one failure, and the display of its progress.
pub struct TimeLimit<W> {
    elapsed: Box<dyn Fn() -> Duration>,
    output: W,
    /// The time at which the next progress line is due, or `None` after the last line.
    line_at: Option<Duration>,
}

impl TimeLimit<std::io::Stderr> {
    /// Starts the time limit on the real clock. Progress lines go straight to standard error, so
    /// that the test harness does not capture them.
    #[expect(clippy::disallowed_methods, clippy::disallowed_types, reason = "a person is waiting")]
    pub fn start() -> Self {
        let start = std::time::Instant::now();
        let elapsed = Box::new(move || start.elapsed());
        Self { elapsed, output: std::io::stderr(), line_at: Some(LINE_EVERY) }
    }
}

impl<W: Write> TimeLimit<W> {
    /// Returns whether there is time for another run, and now and then shows how small `best` is.
    pub fn allows<S: Parts>(&mut self, best: &Minimised<S, S::Outcome>) -> bool {
        let elapsed = (self.elapsed)();
        let is_over = elapsed >= TIME_MAX;

        let is_line_due = self.line_at.is_some_and(|at| at <= elapsed || is_over);
        if is_line_due {
            self.line_at = if is_over { None } else { Some(elapsed + LINE_EVERY) };

            let state = if is_over { "stops with its best run" } else { "goes on" };
            let seconds = elapsed.as_secs();
            let runs = best.runs;
            let left = format!("{} left: {}", S::GROUPS[0], best.scenario.count(0));
            _ = writeln!(
                self.output,
                "  shrinking {state} after {seconds} s and {runs} runs; {left}"
            );
        }
        !is_over
    }
}

/// Shrinks `scenario`, which fails with `outcome`, in at most `runs_max` runs. `fails` must run a
/// candidate, and return its outcome if it still shows the same failure.
pub fn minimise<S: Parts>(
    scenario: S,
    outcome: S::Outcome,
    runs_max: usize,
    fails: impl FnMut(&S) -> Option<S::Outcome>,
) -> Minimised<S, S::Outcome> {
    minimise_while(scenario, outcome, |best| best.runs < runs_max, fails)
}

/// Shrinks like [`minimise`], but asks `may_run` before each run.
pub fn minimise_while<S: Parts>(
    scenario: S,
    outcome: S::Outcome,
    mut may_run: impl FnMut(&Minimised<S, S::Outcome>) -> bool,
    mut fails: impl FnMut(&S) -> Option<S::Outcome>,
) -> Minimised<S, S::Outcome> {
    let mut best = Minimised { scenario, outcome, runs: 0 };
    loop {
        let mut is_smaller = false;
        for group in 0..S::GROUPS.len() {
            is_smaller |= drop_parts(&mut best, group, &mut may_run, &mut fails);
        }
        is_smaller |= simplify(&mut best, &mut may_run, &mut fails);

        if !is_smaller {
            return best;
        }
    }
}

/// Drops as many parts of `group` as the failure allows, and returns whether it dropped any. It
/// tries all parts, then halves, and so on down to single parts (Zeller's ddmin, with only the
/// complements).
fn drop_parts<S: Parts>(
    best: &mut Minimised<S, S::Outcome>,
    group: usize,
    may_run: &mut impl FnMut(&Minimised<S, S::Outcome>) -> bool,
    fails: &mut impl FnMut(&S) -> Option<S::Outcome>,
) -> bool {
    let mut was_dropped = false;
    let mut chunk = best.scenario.count(group);
    while chunk > 0 {
        let mut at = 0;
        while at < best.scenario.count(group) && may_run(best) {
            let parts = at..(at + chunk).min(best.scenario.count(group));
            let Some(fewer) = best.scenario.without(group, parts) else {
                at += chunk;
                continue;
            };

            // After a drop the next parts move up to `at`, so `at` stays.
            if take(best, fewer, fails) {
                was_dropped = true;
            } else {
                at += chunk;
            }
        }
        chunk /= 2;
    }
    was_dropped
}

/// Takes the first simpler variant that still fails, until there is none. Returns whether it took
/// any.
fn simplify<S: Parts>(
    best: &mut Minimised<S, S::Outcome>,
    may_run: &mut impl FnMut(&Minimised<S, S::Outcome>) -> bool,
    fails: &mut impl FnMut(&S) -> Option<S::Outcome>,
) -> bool {
    let mut was_simplified = false;
    loop {
        let candidates = best.scenario.simpler(&best.outcome);
        let mut was_taken = false;
        for candidate in candidates {
            if !may_run(best) {
                return was_simplified;
            }
            if take(best, candidate, fails) {
                was_taken = true;
                was_simplified = true;
                break;
            }
        }

        if !was_taken {
            return was_simplified;
        }
    }
}

/// Runs `candidate`, and makes it the best scenario if it still fails. Returns whether it does.
fn take<S: Parts>(
    best: &mut Minimised<S, S::Outcome>,
    candidate: S,
    fails: &mut impl FnMut(&S) -> Option<S::Outcome>,
) -> bool {
    best.runs += 1;
    let Some(outcome) = fails(&candidate) else { return false };
    best.scenario = candidate;
    best.outcome = outcome;
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Clone, Debug, PartialEq)]
    struct Numbers {
        odd: Vec<u32>,
        even: Vec<u32>,
        size: u32,
    }

    impl Parts for Numbers {
        type Outcome = ();
        const GROUPS: &'static [&'static str] = &["odd", "even"];

        fn count(&self, group: usize) -> usize {
            [&self.odd, &self.even][group].len()
        }

        fn without(&self, group: usize, parts: Range<usize>) -> Option<Self> {
            let mut fewer = self.clone();
            [&mut fewer.odd, &mut fewer.even][group].drain(parts);
            Some(fewer)
        }

        fn simpler(&self, (): &()) -> Vec<Self> {
            let sizes = [self.size / 2, self.size.saturating_sub(1)];
            let smaller = sizes.into_iter().filter(|&size| size < self.size);
            smaller.map(|size| Self { size, ..self.clone() }).collect()
        }
    }

    #[test]
    fn slow_runs_show_progress_and_end_after_a_minute_with_the_best_one() {
        let clock = std::rc::Rc::new(std::cell::Cell::new(Duration::ZERO));
        let read = clock.clone();
        let elapsed = Box::new(move || read.get());
        let mut limit = TimeLimit { elapsed, output: Vec::new(), line_at: Some(LINE_EVERY) };
        let fails = |numbers: &Numbers| {
            clock.set(clock.get() + Duration::from_secs(20));
            numbers.odd.contains(&7).then_some(())
        };
        let all = Numbers { odd: vec![1, 3, 5, 7], even: vec![2], size: 9 };
        assert_eq!(minimise_while(all, (), |best| limit.allows(best), fails).scenario.odd, [5, 7]);
        assert_eq!(
            String::from_utf8(limit.output).unwrap(),
            "  shrinking goes on after 20 s and 1 runs; odd left: 4\n  \
             shrinking goes on after 40 s and 2 runs; odd left: 2\n  \
             shrinking stops with its best run after 60 s and 3 runs; odd left: 2\n"
        );
    }

    #[test]
    fn what_is_left_is_what_is_needed() {
        let all = Numbers {
            odd: (0..200).map(|n| 2 * n + 1).collect(),
            even: (0..200).map(|n| 2 * n).collect(),
            size: 1_000,
        };
        let fails = |numbers: &Numbers| {
            let has =
                [3, 77, 301].iter().all(|n| numbers.odd.contains(n)) && numbers.even.contains(&128);
            (has && numbers.size >= 37).then_some(())
        };
        let small = minimise(all.clone(), (), 2_000, fails);
        assert_eq!(small.scenario, Numbers { odd: vec![3, 77, 301], even: vec![128], size: 37 });
        assert!(small.runs < 300, "{} runs", small.runs);
        let cut_short = minimise(all.clone(), (), 10, fails);
        assert!(cut_short.runs == 10 && fails(&cut_short.scenario).is_some(), "and still it fails");
        let nothing = minimise(all.clone(), (), 2_000, |_| None);
        assert_eq!(nothing.scenario, all);
    }
}
