//! Runs one story (a user's async test function) under many seeds, on several threads.

use std::future::Future;
use std::ops::{ControlFlow, Range};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use chinwag_core::__driver::excerpt;
use chinwag_core::rng::mix;
use tracing::subscriber::{NoSubscriber, with_default};

use super::coverage::Coverage;
use super::outcome::{Failed, StoryOutcome};
use super::report::{Test, say};
use super::shrink::shrink;
use super::story::{BoxedStory, RunInput, run_story, run_story_here, run_story_with};
use super::token::Token;
use super::world::World;
use crate::base::choices::Bytes;
use crate::base::panics::quietly;
use crate::base::pool::{self, isolated, lock};
use crate::base::progress::Progress;
use crate::base::repeat::{Twice, parse_seeds};
use crate::base::system::overrides;
use crate::base::time::SimTime;
use crate::base::trace::TraceHash;
use crate::checker::finding::Finding;

/// The number of reruns of a failing seed that must give the same trace and the same failure before
/// the seed is shrunk.
const REPEATS: usize = 2;
/// The most reruns of a nondeterministic seed in the search for two runs that differ.
const REPEATS_MAX: usize = 6;
/// The line that parts the output of the reported run from that of the search and of shrinking.
const REPORTED_RUN_BEGINS: &str = "the reported run begins here";

/// Runs the test function `story` once per seed, each time in a new simulated world. Panics if a
/// seed fails, with the failure and a command that repeats it. Of several failing seeds the lowest
/// is reported. Its run is shrunk first: the report names only the faults and the sources of
/// randomness that the failure needs, with each fault as short and weak as possible.
/// Shrinking stops after a minute.
///
/// If your story makes some runs long, give those runs to high seeds, such as 90 to 99. The lowest
/// failing seed then usually has a short run, which is quicker to investigate.
///
/// A story that is stuck for a simulated hour fails. A longer [`World::run_for`] is fine.
///
/// A seed must always give the same run. So one seed in 16, and at least one, is run twice, and the
/// two runs are compared. With `SIM_TWICE=all` in the environment, every seed is. A failure that
/// does not recur when its seed is repeated is reported too, with a list of likely causes.
///
/// A run that takes 10 s of real time prints its seed and its virtual time, and does so again at
/// 20 s, 40 s and so on. These lines help you to find a stuck run. If the virtual time hardly
/// advances, look for a loop in your code that retries without waiting.
///
/// Runs execute on separate threads outside any async runtime, even if `check` is called inside
/// one. Their log lines reach the caller's `tracing` subscriber, with the seed, host and virtual
/// time ([`Moment`](super::Moment)). `SIM_SEEDS`, `SIM_JOBS`, `SIM_TWICE` and `SIM_REPLAY` in the
/// environment override the arguments.
///
/// # Panics
/// If a seed fails: an invariant is violated, or the story panics, waits for ever, or depends on
/// something other than its seed. Also if no seed reaches a point of [`World::must_reach`], if the
/// story has a [`Finding`] that it does not tolerate, if `seeds` is empty, or if an environment
/// variable is invalid.
///
/// On Unix, a call of `std::process::exit` in the story or on a host aborts the test binary. The
/// message names the host.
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
        let token = Token::parse(&token)
            .unwrap_or_else(|why| panic!("SIM_REPLAY={} {why}", excerpt(&token)));
        test.notify(&format!("SIM_REPLAY replaces the seeds {seeds:?} with one run"));
        return replay(&test, &RunInput { token, traces: true, cutoff: None }, story);
    }

    let named = seeds.clone();
    let seeds = seeds_from_environment().unwrap_or(seeds);
    assert!(!seeds.is_empty(), "`check` was given no seeds: {seeds:?}");
    let are_fewer = count(&seeds) < count(&named);
    if are_fewer {
        test.notify(&format!("SIM_SEEDS replaces the seeds {named:?} with only {seeds:?}"));
    }

    let jobs = jobs_from_environment();
    let twice = twice_from_environment();
    match run_seeds(&test, &seeds, jobs, twice, story) {
        Ok(coverage) => check_coverage(&test, &seeds, &coverage, are_fewer),
        Err((token, first)) => {
            test.announce(&token, &first);
            examine(&test, &token, &first, story);
        }
    }
}

/// Returns the seeds that `SIM_SEEDS` names, if it is set.
fn seeds_from_environment() -> Option<Range<u64>> {
    let text = variable("SIM_SEEDS")?;
    Some(
        parse_seeds(&text)
            .unwrap_or_else(|| panic!("SIM_SEEDS={} are no seeds: 0..100", excerpt(&text))),
    )
}

/// Returns the number of threads that `SIM_JOBS` names, or else that of the processors.
fn jobs_from_environment() -> usize {
    let Some(text) = variable("SIM_JOBS") else {
        return std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    };
    text.parse().unwrap_or_else(|_| panic!("SIM_JOBS={} is no number of threads", excerpt(&text)))
}

/// Returns the seeds that run twice, according to `SIM_TWICE`.
fn twice_from_environment() -> Twice {
    match variable("SIM_TWICE").as_deref() {
        None => Twice::Some,
        Some("all") => Twice::All,
        Some(text) => panic!("SIM_TWICE={} is not known: all", excerpt(text)),
    }
}

/// Judges what the passing `seeds` have tested together. If they `are_fewer` than the test names,
/// they may miss a rare event.
fn check_coverage(test: &Test, seeds: &Range<u64>, coverage: &Coverage, are_fewer: bool) {
    if let Some(warning) = coverage.describe_broken_shutdown() {
        test.warn_of_all_runs(&warning);
    }

    if coverage.lacks_hosts() {
        return test.report_all_runs(&format!(
            "none of the seeds {seeds:?} starts a host or spawns a task\n  Look for a missing \
             `.await` after `World::processes` or `World::cluster`.{}",
            Finding::NoHosts.advice()
        ));
    }

    // One run proves no mistake, because a story may draw its sides at random.
    if coverage.partitions.are_all_empty() {
        let finding = format!("each partition of the seeds {seeds:?} has an empty side");
        if !are_fewer {
            return test.report_all_runs(&(finding + &Finding::EmptyPartition.advice()));
        }
        test.warn_of_all_runs(&finding);
    }

    let missed = coverage.missed_points();
    if !missed.is_empty() {
        let names = Vec::from_iter(missed.iter().map(|name| format!("{name:?}"))).join(", ");
        let finding = format!(
            "none of the seeds {seeds:?} reaches {names}, which `World::must_reach` demands"
        );
        if !are_fewer {
            return test.report_all_runs(&format!(
                "{finding}\n  Check the name. Then let the story do what leads there, or run more \
                 seeds.\n  The seeds have tested this{coverage}"
            ));
        }
        test.notify(&finding);
    }

    test.report_coverage(seeds, coverage);
}

const fn count(seeds: &Range<u64>) -> u64 {
    seeds.end.saturating_sub(seeds.start)
}

/// Repeats the run of a token, and panics with its report if it fails.
fn replay(test: &Test, input: &RunInput, story: &BoxedStory<'_>) {
    // The first run in a process initialises lazy statics, which can change the order of hash maps
    // (see `run_seeds`). The token came from a later run, so do a silent run first.
    let silent = || with_default(NoSubscriber::new(), || quietly(|| run_story_here(input, story)));
    let first = if overrides::are_linked() { Some(isolated(silent)) } else { None };

    say(REPORTED_RUN_BEGINS);
    let outcome = isolated(|| run_story(input, story));
    test.warn(input.token.seed, &outcome);

    // The silent run is reported too, if only it has failed.
    for outcome in [Some(outcome), first].iter().flatten() {
        if let Some(failed) = &outcome.failed {
            test.report(input, outcome, failed, None);
        }
    }

    test.notify(&format!(
        "{} did not fail. If the code is unchanged, look for state that differs between processes, \
         such as the order of a map with foldhash (hashbrown's default) or ahash.",
        input.token.text()
    ));
}

/// Reruns a failed seed, shrinks it if it is deterministic, and panics with the report. The
/// original failure `first` is reported even if the reruns pass.
fn examine(test: &Test, token: &Token, first: &Failed, story: &BoxedStory<'_>) {
    if first.is_slow_to_repeat() {
        return test.report_without_trace(token, first);
    }

    let seed = token.seed;
    let traced = |input: &RunInput| {
        let input = RunInput { traces: true, ..input.clone() };
        isolated(|| quietly(|| run_story(&input, story)))
    };
    let what = first.clone().key();
    let fails_alike =
        |outcome: &StoryOutcome| outcome.failed.clone().map(Failed::key).as_ref() == Some(&what);
    let rerun = |number: usize| {
        say(&format!("rerun {number} of seed {seed} begins here"));
        traced(&RunInput::of(seed))
    };

    let mut again: Vec<StoryOutcome> = (1..=REPEATS).map(rerun).collect();
    if have_diverged(&again) || !again.iter().all(fails_alike) {
        // The report can show where two runs differ only if it has two such runs.
        while !have_diverged(&again) && again.len() < REPEATS_MAX {
            again.push(rerun(again.len() + 1));
        }
        return test.report_once(seed, first, &again, fails_alike);
    }

    say("shrinking begins here");
    let small = isolated(|| quietly(|| shrink(&RunInput::of(seed), story)));

    say(REPORTED_RUN_BEGINS);
    let outcome = traced(&small.input);
    match &outcome.failed {
        Some(failed) if fails_alike(&outcome) => {
            test.report(&small.input, &outcome, failed, Some(&small));
        }
        _ => {
            say("that run has not repeated the failure, so a rerun is reported instead");
            again.push(outcome);
            test.report_once(seed, first, &again, fails_alike);
        }
    }
}

/// Returns whether the traces of `runs` are not all equal.
fn have_diverged(runs: &[StoryOutcome]) -> bool {
    runs.iter().any(|outcome| outcome.hash != runs[0].hash)
}

/// Runs the test function `story` once, and reads every random choice from `bytes`.
/// After their end, each choice is "no fault". Use it as the body of a fuzz target for
/// your services (`docs/fuzzing.md`): a coverage-guided fuzzer finds schedules that seeds reach
/// only by luck.
///
/// The first eight bytes also give [`World::seed`], which decides `rand`, the order of hash maps
/// and that of `select!`. An empty input has the seed 0.
///
/// It runs on the calling thread. If the story uses `HashMap` or `rand`, use
/// [`check_bytes_isolated`].
///
/// # Panics
/// If an invariant is violated, or the story panics, waits for ever, or has a [`Finding`] that it
/// does not tolerate. The message gives the path of the run's timeline.
pub fn check_bytes<F, S>(bytes: &[u8], story: F)
where
    F: FnOnce(World) -> S,
    S: Future<Output = ()>,
{
    check_input(&Test::here(), bytes, story);
}

/// Runs like [`check_bytes`], but on a new thread. With
/// [`simulate_system!`](crate::simulate_system), an input then gives the same run even if the story
/// uses `HashMap` or `rand`, which keep state in their thread.
///
/// # Panics
/// As [`check_bytes`].
pub fn check_bytes_isolated<F, S>(bytes: &[u8], story: F)
where
    F: FnOnce(World) -> S + Send,
    S: Future<Output = ()>,
{
    let test = Test::here();
    isolated(|| check_input(&test, bytes, story));
}

fn check_input<S: Future<Output = ()>>(test: &Test, bytes: &[u8], story: impl FnOnce(World) -> S) {
    let input = RunInput { traces: true, ..RunInput::of(seed_of(bytes)) };

    // A fuzzer aborts at the first panic that it sees, so hide panics until the timeline is
    // written.
    let outcome = quietly(|| run_story_with(&input, Box::new(Bytes::new(bytes)), story));
    test.warn_of_input(&outcome);

    if let Some(failed) = &outcome.failed {
        let left = test.leave_input(bytes, &outcome, failed.violation.oracle.name());
        panic!("{failed}\n    {}\n  {left}", outcome.lines.join("\n    "));
    }
}

/// Returns the seed of a fuzzer's input. It has 32 bits, so that a story can add to it.
fn seed_of(bytes: &[u8]) -> u64 {
    let first = bytes.iter().take(8).rev().fold(0, |word, byte| word << 8 | u64::from(*byte));
    mix(first) >> 32
}

/// Runs `seeds` on `jobs` threads until one fails. Returns what they have tested, or the token and
/// the failure of the lowest failing seed among those that ran.
fn run_seeds(
    test: &Test,
    seeds: &Range<u64>,
    jobs: usize,
    twice: Twice,
    story: &BoxedStory<'_>,
) -> Result<Coverage, (Token, Failed)> {
    let failing = Mutex::new(Vec::new());
    let coverage = Mutex::new(Coverage::default());
    let done = AtomicU64::new(0);
    let progress = Progress::new(count(seeds));

    pool::for_each(seeds.clone(), jobs, |seed| {
        let run = || quietly(|| run_story(&RunInput::of(seed), story));
        let outcome = run();
        test.log_hash(seed, outcome.hash);
        test.warn(seed, &outcome);
        lock(&coverage).add(&outcome);

        let failed = match outcome.failed {
            None if twice.holds(seed - seeds.start) => {
                run_again(outcome.hash, outcome.ended_at, run)
            }
            failed => failed,
        };
        progress.done(done.fetch_add(1, Ordering::Relaxed) + 1);

        let Some(failed) = failed else { return ControlFlow::Continue(()) };
        lock(&failing).push((Token::of(seed), failed));
        ControlFlow::Break(())
    });

    let lowest = lock(&failing).drain(..).min_by_key(|(token, _)| token.seed);
    match lowest {
        Some(failure) => Err(failure),
        None => Ok(std::mem::take(&mut lock(&coverage))),
    }
}

/// Repeats a run that has passed with the trace `hash`, at the virtual time `ended_at`. Returns a
/// failure if the repetition fails or differs.
fn run_again(
    mut hash: TraceHash,
    ended_at: SimTime,
    run: impl Fn() -> StoryOutcome,
) -> Option<Failed> {
    let mut again = run();

    // Each new `HashMap` increments its thread's hash key. A run that initialises a lazy static
    // with a map therefore has a different order in all its later maps. To rule that out, compare
    // the second run with a third.
    if again.hash != hash && again.failed.is_none() && overrides::are_linked() {
        hash = again.hash;
        again = run();
    }

    match again.failed {
        None if again.hash != hash => Some(Failed::of_two_runs(ended_at)),
        failed => failed,
    }
}

#[expect(clippy::disallowed_methods, reason = "how a test is run is its environment's to say")]
pub(super) fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|text| !text.is_empty())
}
