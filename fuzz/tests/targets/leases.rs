//! The voters and holders of leases, story by story, each from its seed.

#![allow(clippy::print_stdout, reason = "a story that fails is named")]

use chinwag_core::rng::Rng;
use chinwag_fuzz::leases;

#[test]
fn no_slot_is_held_twice_and_tokens_rise() {
    let _turn = crate::turn();
    let mut stories = [0; 3];
    for seed in 0..150 {
        let mut rng = Rng::new(seed);
        let story: Vec<u8> = (0..200).flat_map(|_| rng.next_u64().to_le_bytes()).collect();
        // Shown if it fails.
        println!("story {seed}");
        let it = leases::run(&story);
        let reached = [it.won, it.inherited, it.lapsed];
        stories.iter_mut().zip(reached).for_each(|(sum, count)| *sum += u64::from(count > 0));
    }
    assert!(stories.iter().all(|&count| count > 30), "{stories:?}");
}
