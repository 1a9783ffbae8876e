//! The order of std's hash maps, which get their keys from the system.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{LazyLock, Mutex};
use std::thread;

use chinwag_sim::{Finding, World, check, check_bytes_isolated, millis, secs};
use chinwag_tests::reports::{assert_found_and_replayed, assert_says, nothing, report};

/// Returns a number that depends on the keys of a new map.
pub(super) fn hash() -> u64 {
    RandomState::new().hash_one(0)
}

/// Makes the trace of the run depend on `number`.
async fn trace(world: &World, number: u64) {
    world.cluster(2, nothing).await;
    world.at(world.now() + std::time::Duration::from_nanos(number % 1_000_000)).leave(0);
    world.run_for(millis(100)).await;
}

#[test]
fn a_run_has_the_keys_of_its_seed_and_other_threads_have_random_ones() {
    let (inside, outside) = (Mutex::new(BTreeSet::new()), Mutex::new(Vec::new()));
    for _ in 0..2 {
        check(0..8, async |world| {
            world.tolerate(Finding::NoHosts);
            inside.lock().unwrap().insert(hash());
            outside.lock().unwrap().push(thread::spawn(hash).join().unwrap());
        });
    }
    assert_eq!(inside.into_inner().unwrap().len(), 8);
    let outside = outside.into_inner().unwrap();
    assert_eq!(BTreeSet::from_iter(&outside).len(), outside.len());
}

#[test]
fn a_fuzzer_input_has_the_same_keys_each_time() {
    let mut hashes = BTreeSet::new();
    for _ in 0..3 {
        check_bytes_isolated(b"input", async |_| _ = hashes.insert(hash()));
    }
    assert_eq!(hashes.len(), 1);
}

#[test]
fn the_first_bytes_of_an_input_choose_its_keys() {
    let mut hashes = BTreeSet::new();
    for byte in 0..100 {
        check_bytes_isolated(&[byte; 20], async |_| _ = hashes.insert(hash()));
    }
    assert_eq!(hashes.len(), 100);

    check_bytes_isolated(&[], async |world| assert_eq!(world.seed(), 0));
}

#[test]
fn the_bytes_that_give_the_seed_are_still_the_first_choices() {
    check_bytes_isolated(&[3, 1, 4], async |world| {
        world.cluster(0, nothing).await;
        assert_eq!([(); 4].map(|()| world.choose(10)), [3, 1, 4, 0]);
    });
}

/// Shrinking removes the fault and all random choices, but must keep the hash order.
#[test]
fn a_bug_that_depends_on_hash_order_is_found_shrunk_and_replayed() {
    let parts = ["the order is [\"index\"", ".none.calm-network-tasks-splits-nodes-story.v4 "];
    assert_found_and_replayed(0..50, &parts, |world| async move {
        world.cluster(2, nothing).await;
        world.now_goes_wrong().loss(0.1);
        world.run_for(secs(1)).await;
        let steps = Vec::from_iter(HashSet::from(["table", "rows", "index", "view", "grant"]));
        assert!(steps[0] != "index", "the order is {steps:?}");
    });
}

#[test]
fn a_lazy_static_with_a_map_fails_no_seed() {
    static TABLE: LazyLock<HashMap<u8, u8>> = LazyLock::new(HashMap::new);
    check(0..1, |world| async move {
        LazyLock::force(&TABLE);
        trace(&world, hash()).await;
    });
}

#[test]
fn a_replay_is_the_same_although_its_process_has_not_filled_a_lazy_static() {
    static TABLE: LazyLock<HashMap<u8, u8>> = LazyLock::new(HashMap::new);
    assert_found_and_replayed(0..1, &["the hash is"], |_| async {
        LazyLock::force(&TABLE);
        panic!("the hash is {}", hash());
    });
}

#[test]
fn a_run_that_still_differs_fails_and_names_the_remaining_causes() {
    let runs = AtomicU64::new(0);
    let text = report(0..1, async |world| trace(&world, runs.fetch_add(1, Relaxed)).await);
    assert_says(&text, &["determinism", "foldhash"]);
    assert!(!text.contains("simulate_system"), "{text}");
}
