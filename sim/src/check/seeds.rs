//! Many seeds of one story, on several threads.

use std::future::Future;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, OnceLock, PoisonError};

use tracing::subscriber::NoSubscriber;

use super::panics::{quietly, take_hidden};
use super::report::{Test, say};
use super::small::make_small;
use super::story::{Ask, Failed, StoryOutcome, run_story, run_story_with};
use super::token::Token;
use super::world::World;
use crate::base::choices::Bytes;
use crate::base::progress::Progress;
use crate::base::repeat::Twice;
use crate::node::lock;

/// So many times a failing seed is repeated, each time with the same trace and the same failure,
/// before it is made small.
const REPEATS: usize = 2;
/// So many times at most, to find two runs of it that are not the same.
const REPEATS_MAX: usize = 6;
/// Lines of what happened that a failing seed shows.
const LINES: usize = 30;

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

/// A story without its type, so that the harness is compiled once and not for every test.
type BoxedStory<'a> = dyn Fn(World) -> Pin<Box<dyn Future<Output = ()> + 'a>> + Sync + 'a;

fn check_boxed(seeds: Range<u64>, story: &BoxedStory<'_>) {
    let test = Test::here();
    if let Some(token) = variable("SIM_REPLAY") {
        let token = Token::parse(&token).unwrap_or_else(|| {
            panic!("SIM_REPLAY={token} is no token: 17, 17.0-3 or 17.0h2-3.calm-tasks")
        });
        let ask = Ask { token, traces: true, story_lines: LINES };
        let outcome = isolated(|| run_story(&ask, story));
        if let Some(failed) = &outcome.failed {
            test.report(&ask, &outcome, failed, false);
        }
        say(&format!("{} did not fail", ask.token.text()));
        return;
    }
    let seeds = variable("SIM_SEEDS").map_or(seeds, |text| {
        parse_seeds(&text).unwrap_or_else(|| panic!("SIM_SEEDS={text} are no seeds: 0..100"))
    });
    assert!(!seeds.is_empty(), "`check` was given no seeds: {seeds:?}");
    let jobs = variable("SIM_JOBS").map_or_else(available, |text| {
        text.parse().unwrap_or_else(|_| panic!("SIM_JOBS={text} is no number of threads"))
    });
    let twice = variable("SIM_TWICE").map_or(Twice::Some, |text| match text.as_str() {
        "all" => Twice::All,
        _ => panic!("SIM_TWICE={text} is not known: all"),
    });
    if let Some((seed, first)) = first_failing(seeds, jobs, twice, &story) {
        test.announce(seed, &first);
        examine(&test, seed, &first, &story);
    }
}

/// Repeats a seed that has failed, and panics with what that shows. `first` is kept whatever the
/// repetitions do: a failure that was seen is never taken back.
fn examine<F, S>(test: &Test, seed: u64, first: &Failed, story: &F)
where
    F: Fn(World) -> S + Sync,
    S: Future<Output = ()>,
{
    let traced = |ask: &Ask| {
        let ask = Ask { traces: true, story_lines: LINES, ..ask.clone() };
        isolated(|| quietly(|| run_story(&ask, story)))
    };
    let what = first.clone().what();
    let fails_alike =
        |outcome: &StoryOutcome| outcome.failed.clone().map(Failed::what).as_ref() == Some(&what);
    let mut again: Vec<StoryOutcome> = (0..REPEATS).map(|_| traced(&ask(seed))).collect();
    let has_parted =
        |again: &[StoryOutcome]| again.iter().any(|outcome| outcome.hash != again[0].hash);
    if has_parted(&again) || !again.iter().all(fails_alike) {
        while !has_parted(&again) && again.len() < REPEATS_MAX {
            again.push(traced(&ask(seed)));
        }
        return test.report_once(seed, first, &again, fails_alike);
    }
    let small = isolated(|| quietly(|| make_small(&ask(seed), story)));
    let outcome = traced(&small.ask);
    match &outcome.failed {
        Some(failed) if fails_alike(&outcome) => {
            test.report(&small.ask, &outcome, failed, small.may_prove_nothing);
        }
        _ => {
            again.push(outcome);
            test.report_once(seed, first, &again, fails_alike);
        }
    }
}

/// Runs `work` on a thread of its own, which has entered no runtime.
fn isolated<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    std::thread::scope(|scope| scope.spawn(with_subscriber(work)).join())
        .unwrap_or_else(|panic| resume_unwind(panic))
}

/// Returns `work` for another thread, with the log subscriber of this one.
fn with_subscriber<T>(work: impl FnOnce() -> T) -> impl FnOnce() -> T {
    let subscriber = tracing::dispatcher::get_default(tracing::Dispatch::clone);
    // Without one, a story may still install a global subscriber.
    let is_set = !subscriber.is::<NoSubscriber>();
    if is_set {
        // While a process has only one subscriber, `tracing` asks the first thread that reaches a
        // log line whether it is wanted. A test without a subscriber would silence it for all.
        static SECOND: OnceLock<tracing::Dispatch> = OnceLock::new();
        SECOND.get_or_init(|| tracing::Dispatch::new(NoSubscriber::default()));
    }
    move || {
        let _guard = is_set.then(|| tracing::dispatcher::set_default(&subscriber));
        work()
    }
}

/// Runs `story` once in a world in which everything that is left to chance is read from `bytes`
/// ([`choices::Bytes`](crate::base::choices::Bytes)); past their end all is calm. It is the body of a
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
    let ask = Ask { traces: true, story_lines: LINES, ..ask(0) };
    // A fuzzer ends the process at the first panic that it sees: the timeline comes before that.
    take_hidden();
    let outcome = quietly(|| run_story_with(&ask, Box::new(Bytes::new(bytes)), story));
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
fn first_failing<F, S>(
    seeds: Range<u64>,
    jobs: usize,
    twice: Twice,
    story: &F,
) -> Option<(u64, Failed)>
where
    F: Fn(World) -> S + Sync,
    S: Future<Output = ()>,
{
    let next = AtomicU64::new(seeds.start);
    let failing: Mutex<Option<(u64, Failed)>> = Mutex::new(None);
    let is_past = |seed| lock(&failing).as_ref().is_some_and(|(failing, _)| *failing < seed);
    let progress = Progress::new(seeds.end.saturating_sub(seeds.start));
    let done = AtomicU64::new(0);
    let work = || {
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= seeds.end || is_past(seed) {
                return;
            }
            let outcome = quietly(|| run_story(&ask(seed), story));
            let failed = outcome.failed.clone().or_else(|| {
                let again = twice.holds(seed - seeds.start);
                let again = again.then(|| quietly(|| run_story(&ask(seed), story)))?;
                let has_parted = again.hash != outcome.hash;
                again.failed.or_else(|| has_parted.then(|| Failed::of_two_runs(outcome.ended_at)))
            });
            progress.done(done.fetch_add(1, Ordering::Relaxed) + 1);
            if let Some(failed) = failed
                && !is_past(seed)
            {
                *lock(&failing) = Some((seed, failed));
            }
        }
    };
    std::thread::scope(|scope| {
        (0..jobs.max(1)).for_each(|_| drop(scope.spawn(with_subscriber(work))));
    });
    progress.end();
    failing.into_inner().unwrap_or_else(PoisonError::into_inner)
}

pub(super) const fn ask(seed: u64) -> Ask {
    Ask { token: Token::of(seed), traces: false, story_lines: 0 }
}

fn parse_seeds(text: &str) -> Option<Range<u64>> {
    let (first, end) = text.split_once("..")?;
    let seeds = first.parse().ok()?..end.parse().ok()?;
    (!seeds.is_empty()).then_some(seeds)
}

#[expect(clippy::disallowed_methods, reason = "how a test is run is its environment's to say")]
pub(super) fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|text| !text.is_empty())
}

fn available() -> usize {
    std::thread::available_parallelism().map_or(1, std::num::NonZero::get)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeds_are_a_range() {
        assert_eq!(parse_seeds("3..9"), Some(3..9));
        assert_eq!(parse_seeds("3"), None);
        assert_eq!(parse_seeds("9..9"), None, "nothing would run");
    }
}
