//! Stacks with careless drivers, story by story, each from its seed.

#![allow(clippy::print_stdout, reason = "a story that fails is named")]

use chinwag_core::rng::Rng;
use chinwag_fuzz::stack;

/// Runs `count` random inputs. Returns in how many of them each count of `Reached` was above 0.
fn stories(count: u64) -> [u64; 6] {
    let _turn = crate::turn();
    let mut sums = [0; 6];
    for seed in 0..count {
        let mut rng = Rng::new(seed);
        let story: Vec<u8> = (0..160).flat_map(|_| rng.next_u64().to_le_bytes()).collect();
        // The test harness shows this line if the seed fails.
        println!("story {seed}");
        let stack::Reached { answers, failures, chunks, messages, losses, flushes } =
            stack::run(&story);
        let reached = [answers, failures, chunks, messages, losses, flushes];
        sums.iter_mut().zip(reached).for_each(|(sum, count)| *sum += u64::from(count > 0));
    }
    sums
}

#[test]
#[ignore = "slow"]
fn whatever_a_driver_does_every_call_and_every_leave_ends() {
    let reached = stories(300);
    assert!(reached.iter().all(|stories| *stories > 15), "{reached:?}");
}
