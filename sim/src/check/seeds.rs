//! Many seeds of one story, on several threads.

use std::future::Future;
use std::ops::{ControlFlow, Range};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use super::panics::{quietly, take_hidden};
use super::report::{Test, say};
use super::shrink::shrink;
use super::story::{BoxedStory, Failed, RunInput, StoryOutcome, run_story, run_story_with};
use super::token::Token;
use super::world::World;
use crate::base::choices::Bytes;
use crate::base::pool::{self, isolated, lock};
use crate::base::progress::Progress;
use crate::base::repeat::{Twice, parse_seeds};

/// So many times a failing seed is repeated, each time with the same trace and the same failure,
/// before it is made small.
const REPEATS: usize = 2;
/// So many times at most, to find two runs of it that are not the same.
const REPEATS_MAX: usize = 6;

/// Runs `story` in a world of its own under every seed, and panics if a seed fails, with what
/// failed and how to repeat it. Of several failing seeds the lowest is reported. It is made small
/// first: the report names the faults that the failure needs, as short and weak as it needs them,
/// and the kinds of chance.
///
/// A seed must always give the same run. One seed in 16, at least one, is therefore run twice, and
/// the two runs are compared; with `SIM_TWICE=all` in the environment, every seed is. A failure
/// that does not come again when its seed is repeated is reported too, with what to look for.
///
/// Each run has a thread of its own that has entered no other runtime, also when `check` is called
/// from inside of one. Its log lines reach the caller's `tracing` subscriber, with the seed, host
/// and virtual time ([`Moment`](super::Moment)). `SIM_SEEDS`, `SIM_JOBS`, `SIM_TWICE` and
/// `SIM_REPLAY` in the environment override the arguments.
///
/// # Panics
/// If a seed fails: an invariant does not hold, or the story panics, or waits for what does not
/// happen, or depends on something outside of its seed. If there is no seed, or a variable makes no
/// sense.
pub fn check<F, S>(seeds: Range<u64>, story: F)
where
    F: Fn(World) -> S + Sync,
    S: Future<Output = ()>,
{
    check_boxed(seeds, &|world| Box::pin(story(world)));
}

fn check_boxed(seeds: Range<u64>, story: &BoxedStory<'_>) {
    let test = Test::here();
    if let Some(token) = variable("SIM_REPLAY") {
        let token = Token::parse(&token).unwrap_or_else(|| {
            panic!("SIM_REPLAY={token} is no token: 17, 17.0-3 or 17.0h2-3.calm-tasks")
        });
        let input = RunInput { token, traces: true };
        let outcome = isolated(|| run_story(&input, story));
        if let Some(failed) = &outcome.failed {
            test.report(&input, &outcome, failed, false);
        }
        say(&format!("{} did not fail", input.token.text()));
        return;
    }
    let seeds = variable("SIM_SEEDS").map_or(seeds, |text| {
        parse_seeds(&text).unwrap_or_else(|| panic!("SIM_SEEDS={text} are no seeds: 0..100"))
    });
    assert!(!seeds.is_empty(), "`check` was given no seeds: {seeds:?}");
    let available = || std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    let jobs = variable("SIM_JOBS").map_or_else(available, |text| {
        text.parse().unwrap_or_else(|_| panic!("SIM_JOBS={text} is no number of threads"))
    });
    let twice = variable("SIM_TWICE").map_or(Twice::Some, |text| match text.as_str() {
        "all" => Twice::All,
        _ => panic!("SIM_TWICE={text} is not known: all"),
    });
    if let Some((seed, first)) = first_failing(&seeds, jobs, twice, story) {
        test.announce(seed, &first);
        examine(&test, seed, &first, story);
    }
}

/// Repeats a seed that has failed, and panics with what that shows. `first` is kept whatever the
/// repetitions do: a failure that was seen is never taken back.
fn examine(test: &Test, seed: u64, first: &Failed, story: &BoxedStory<'_>) {
    let traced = |input: &RunInput| {
        let input = RunInput { traces: true, ..input.clone() };
        isolated(|| quietly(|| run_story(&input, story)))
    };
    let what = first.clone().what();
    let fails_alike =
        |outcome: &StoryOutcome| outcome.failed.clone().map(Failed::what).as_ref() == Some(&what);
    let mut again: Vec<StoryOutcome> = (0..REPEATS).map(|_| traced(&RunInput::of(seed))).collect();
    let has_parted =
        |again: &[StoryOutcome]| again.iter().any(|outcome| outcome.hash != again[0].hash);
    if has_parted(&again) || !again.iter().all(fails_alike) {
        while !has_parted(&again) && again.len() < REPEATS_MAX {
            again.push(traced(&RunInput::of(seed)));
        }
        return test.report_once(seed, first, &again, fails_alike);
    }
    let small = isolated(|| quietly(|| shrink(&RunInput::of(seed), story)));
    let outcome = traced(&small.input);
    match &outcome.failed {
        Some(failed) if fails_alike(&outcome) => {
            test.report(&small.input, &outcome, failed, small.may_prove_nothing);
        }
        _ => {
            again.push(outcome);
            test.report_once(seed, first, &again, fails_alike);
        }
    }
}

/// Runs `story` once in a world in which everything that is left to chance is read from `bytes`
/// ([`choices::Bytes`](crate::choices::Bytes)); past their end all is calm. It is the body of a
/// fuzz target for one's own services (`docs/simulation.md`): a fuzzer that sees which code an
/// input has reached finds the schedules that seeds meet by luck.
///
/// # Panics
/// If an invariant does not hold, or the story panics, or waits for what does not happen. The
/// message names a timeline of the run.
pub fn check_bytes<F, S>(bytes: &[u8], story: F)
where
    F: FnOnce(World) -> S,
    S: Future<Output = ()>,
{
    let input = RunInput { traces: true, ..RunInput::of(0) };
    // A fuzzer ends the process at the first panic that it sees: the timeline comes before that.
    take_hidden();
    let outcome = quietly(|| run_story_with(&input, Box::new(Bytes::new(bytes)), story));
    let fail = |what: &str, text: &dyn std::fmt::Display| {
        let left = Test::here().leave_input(bytes, &outcome, what);
        panic!("{text}\n    {}\n  {left}", outcome.lines.join("\n    "));
    };
    match (&outcome.failed, take_hidden()) {
        (Some(failed), _) => fail(failed.violation.oracle, failed),
        // One that was caught, as in a handler, fails no run. A fuzzer is to see it all the same.
        (None, Some(panic)) => _ = catch_unwind(AssertUnwindSafe(|| fail("panic", &panic))),
        (None, None) => {}
    }
}

/// The lowest seed that fails, as far as the threads have come, and how it failed.
fn first_failing(
    seeds: &Range<u64>,
    jobs: usize,
    twice: Twice,
    story: &BoxedStory<'_>,
) -> Option<(u64, Failed)> {
    let (failing, done) = (Mutex::new(Vec::new()), AtomicU64::new(0));
    let progress = Progress::new(seeds.end.saturating_sub(seeds.start));
    pool::for_each(seeds.clone(), jobs, |seed| {
        let run = || quietly(|| run_story(&RunInput::of(seed), story));
        let outcome = run();
        let failed = outcome.failed.or_else(|| {
            let again = twice.holds(seed - seeds.start).then(run)?;
            let has_parted = again.hash != outcome.hash;
            again.failed.or_else(|| has_parted.then(|| Failed::of_two_runs(outcome.ended_at)))
        });
        progress.done(done.fetch_add(1, Ordering::Relaxed) + 1);
        let Some(failed) = failed else { return ControlFlow::Continue(()) };
        lock(&failing).push((seed, failed));
        ControlFlow::Break(())
    });
    progress.end();
    lock(&failing).drain(..).min_by_key(|(seed, _)| *seed)
}

#[expect(clippy::disallowed_methods, reason = "how a test is run is its environment's to say")]
pub(super) fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|text| !text.is_empty())
}
