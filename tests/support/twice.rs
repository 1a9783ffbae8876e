//! Stories with tokio whose seeds all run twice.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::ops::Range;
use std::sync::Mutex;

use chinwag_sim::{World, check};

use crate::cases::{Case, run_cases};

/// Runs `story` with tokio, twice for each seed, and returns each seed's result. Both runs must
/// have the same trace and the same result. A story can use its result to compare orderings that
/// the trace does not record.
pub fn twice_with_tokio<T, S>(seeds: Range<u64>, story: impl Fn(World) -> S + Sync) -> Vec<T>
where
    T: Clone + Debug + PartialEq + Send,
    S: Future<Output = T>,
{
    let results = Mutex::new(BTreeMap::<u64, Vec<T>>::new());
    for seed in seeds {
        // `check` runs the first seed of a range twice.
        check(seed..seed + 1, async |world: World| {
            world.use_tokio().await;
            let result = story(world.clone()).await;
            results.lock().expect("no panic").entry(world.seed()).or_default().push(result);
        });
    }
    let results = results.into_inner().expect("no panic");
    for (seed, runs) in &results {
        let is_chosen = ["SIM_SEEDS", "SIM_REPLAY"].iter().any(|it| std::env::var_os(it).is_some());
        assert!(runs.len() == 2 || is_chosen, "seed {seed} has run {} times", runs.len());
        assert!(runs.iter().all(|run| *run == runs[0]), "the runs of seed {seed} differ: {runs:?}");
    }
    results.into_values().map(|runs| runs[0].clone()).collect()
}

/// Runs like [`twice_with_tokio`], and gives `story` the value of one of the [cases](crate::cases).
pub fn cases_twice_with_tokio<C, T, S>(
    seeds: Range<u64>,
    cases: &[Case<C>],
    story: impl Fn(World, C) -> S + Sync,
) where
    C: Clone + Sync,
    T: Clone + Debug + PartialEq + Send,
    S: Future<Output = T>,
{
    run_cases(cases, |value_of| {
        twice_with_tokio(seeds.clone(), |world| {
            let value = value_of(world.seed());
            story(world, value)
        });
    });
}
