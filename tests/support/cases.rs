//! Tables of named cases, for a story that runs in several variants.
//!
//! ```text
//! let cases = [case("a leave", [0, 2], End::Leave), case("a crash", [1], End::Crash)];
//! check_cases(0..3, &cases, |world, end| async move { .. });
//! ```
//!
//! A table lists each seed from 0 to its highest one once, and repeats for higher seeds. So in the
//! table above, seed 4 is a crash too.
//!
//! | variable | what runs |
//! |---|---|
//! | none | each seed, with the case that lists it |
//! | `SIM_SEEDS` | every case, with all those seeds |
//! | `SIM_REPLAY` | the case that lists the seed, and then the others, until one fails |
//! | any of these, with `TEST_CASE=NAME` | only that case, with all the seeds |
//! | any of these, with `TEST_CASE=by-seed` | each seed, with the case that lists it |

use std::fmt::Debug;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use chinwag_sim::{World, check};

/// The value of `TEST_CASE` with which each seed runs only the case that lists it.
pub const BY_SEED: &str = "by-seed";

/// One variant of a story.
pub struct Case<T> {
    /// The name that a failure prints, and that `TEST_CASE` selects.
    pub name: String,
    /// The seeds that run this case by default.
    pub seeds: Vec<u64>,
    /// The story's argument.
    pub value: T,
}

/// Returns one row of a table.
pub fn case<T>(name: &str, seeds: impl IntoIterator<Item = u64>, value: T) -> Case<T> {
    Case { name: name.to_owned(), seeds: Vec::from_iter(seeds), value }
}

/// Returns a table in which seed `n` has the n-th of `values`. The name of a case is `label` and
/// its value, so a value that occurs twice is one case with two seeds.
pub fn in_turn<T: Debug>(label: &str, values: impl IntoIterator<Item = T>) -> Vec<Case<T>> {
    let mut cases = Vec::new();
    for (seed, value) in (0..).zip(values) {
        add_seed(&mut cases, &format!("{label} {value:?}"), seed, value);
    }
    cases
}

/// Returns a table that gives each seed its value in `first` and in `second`, merged by `join`.
///
/// It has only the pairs that share a seed. So two tables with the seeds 0 and 1 make two cases.
/// For all four, give the cases of one table the seeds `[0, 1]` and `[2, 3]`.
pub fn combine<A: Clone, B: Clone, T>(
    first: &[Case<A>],
    second: &[Case<B>],
    join: impl Fn(A, B) -> T,
) -> Vec<Case<T>> {
    let mut common_period = period(first);
    while !common_period.is_multiple_of(period(second)) {
        common_period += period(first);
    }

    let mut cases = Vec::new();
    for seed in 0..common_period {
        let one = case_of(first, seed);
        let other = case_of(second, seed);
        let name = format!("{}, {}", one.name, other.name);
        add_seed(&mut cases, &name, seed, join(one.value.clone(), other.value.clone()));
    }
    cases
}

/// Runs like [`check()`], and gives `story` the value of a case. A failure names its case.
pub fn check_cases<T: Clone + Sync, S: Future<Output = ()>>(
    seeds: Range<u64>,
    cases: &[Case<T>],
    story: impl Fn(World, T) -> S + Sync,
) {
    run_cases(cases, |value_of| {
        check(seeds.clone(), |world| {
            let value = value_of(world.seed());
            story(world, value)
        });
    });
}

/// A function that returns the value with which a seed runs.
type ValueOf<'a, T> = dyn Fn(u64) -> T + Sync + 'a;

/// Calls `run_seeds` once for each pass over the seeds that the environment asks for.
pub(crate) fn run_cases<T: Clone + Sync>(cases: &[Case<T>], run_seeds: impl Fn(&ValueOf<'_, T>)) {
    assert_is_table(cases);

    // By default, all cases share one `check`. It runs its first seed twice, so a `check` for each
    // case would cost more runs.
    let Some(chosen) = chosen_cases(cases) else {
        let run = || run_seeds(&|seed| case_of(cases, seed).value.clone());
        return name_failure(run, |seed| case_of(cases, seed));
    };

    for case in chosen {
        say(&format!("running the case '{}'", case.name));
        name_failure(|| run_seeds(&|_| case.value.clone()), |_| case);
    }
}

/// Returns the cases that each run with all seeds, or `None` if each seed runs its own case.
fn chosen_cases<T>(cases: &[Case<T>]) -> Option<Vec<&Case<T>>> {
    if let Some(name) = variable("TEST_CASE") {
        if name == BY_SEED {
            return None;
        }

        let names = Vec::from_iter(cases.iter().map(|case| &case.name));
        let named = cases.iter().find(|case| case.name == name);
        return Some(vec![named.unwrap_or_else(|| panic!("TEST_CASE={name} is not in {names:?}"))]);
    }

    // A token does not name its case. The seed's own case is the most likely one, so it goes first.
    if let Some(token) = variable("SIM_REPLAY") {
        let own = case_of(cases, leading_number(&token)?);
        let mut all = Vec::from_iter(cases);
        all.sort_by_key(|case| case.name != own.name);
        return Some(all);
    }

    variable("SIM_SEEDS").map(|_| Vec::from_iter(cases))
}

/// Calls `run`. If a seed fails, adds its case to the report, with a command for that case alone.
fn name_failure<'a, T: 'a>(run: impl FnOnce(), case_of_seed: impl Fn(u64) -> &'a Case<T>) {
    let Err(panic) = catch_unwind(AssertUnwindSafe(run)) else { return };
    let Some(report) = panic.downcast_ref::<String>() else { resume_unwind(panic) };
    let Some(seed) = report.strip_prefix("seed ").and_then(leading_number) else {
        resume_unwind(panic)
    };

    let name = &case_of_seed(seed).name;
    let start = report.find("SIM_REPLAY=").or_else(|| report.find("SIM_SEEDS="));
    let command = start.and_then(|start| report[start..].lines().next()).unwrap_or_default();
    let note = format!("the failing case is '{name}'\n  only that: TEST_CASE='{name}' {command}");

    say(&note);
    resume_unwind(Box::new(format!("{report}{note}\n")));
}

/// Panics unless the names differ, and each seed up to the highest is listed once.
fn assert_is_table<T>(cases: &[Case<T>]) {
    for (index, case) in cases.iter().enumerate() {
        let is_new = cases[..index].iter().all(|earlier| earlier.name != case.name);
        assert!(is_new, "two cases have the name '{}'", case.name);
    }

    let mut seeds = Vec::from_iter(cases.iter().flat_map(|case| case.seeds.iter().copied()));
    seeds.sort_unstable();
    assert_eq!(seeds, Vec::from_iter(0..period(cases)), "a table must list each seed once");
}

/// Returns the number of seeds after which a table repeats.
fn period<T>(cases: &[Case<T>]) -> u64 {
    cases.iter().map(|case| case.seeds.len() as u64).sum()
}

fn case_of<T>(cases: &[Case<T>], seed: u64) -> &Case<T> {
    let listed = seed % period(cases);
    let found = cases.iter().find(|case| case.seeds.contains(&listed));
    found.unwrap_or_else(|| panic!("no case lists seed {listed}"))
}

/// Adds `seed` to the case called `name`, which gets `value` if it is new.
fn add_seed<T>(cases: &mut Vec<Case<T>>, name: &str, seed: u64, value: T) {
    match cases.iter_mut().find(|case| case.name == name) {
        Some(known) => known.seeds.push(seed),
        None => cases.push(case(name, [seed], value)),
    }
}

fn leading_number(text: &str) -> Option<u64> {
    text.split(|letter: char| !letter.is_ascii_digit()).next()?.parse().ok()
}

/// Returns an environment variable. Like the simulator, it treats an empty one as unset.
fn variable(name: &str) -> Option<String> {
    std::env::var_os(name)?.into_string().ok().filter(|text| !text.is_empty())
}

#[allow(clippy::print_stderr, reason = "the line is part of a test's report")]
fn say(text: &str) {
    eprintln!("chinwag-tests: {text}");
}
