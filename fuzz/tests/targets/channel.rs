//! Channels (`docs/protocol.md` §5.6), story by story, each from its seed.

#![allow(clippy::print_stdout, reason = "a story that fails is named")]

use chinwag_core::rng::Rng;
use chinwag_fuzz::channel;

/// §5.6.2.
#[test]
#[ignore = "slow"]
fn a_message_begins_once_and_in_order_or_its_loss_is_reported() {
    let _turn = crate::turn();
    let mut stories = [0; 4];
    for seed in 0..300 {
        let mut rng = Rng::new(seed);
        let story: Vec<u8> = (0..200).flat_map(|_| rng.next_u64().to_le_bytes()).collect();
        // The test harness shows this line if the seed fails.
        println!("story {seed}");
        let it = channel::run(&story);
        let reached = [it.begun, it.copies, it.drops, it.lost];
        stories.iter_mut().zip(reached).for_each(|(sum, count)| *sum += u64::from(count > 0));
    }
    assert!(stories.iter().all(|&count| count > 30), "{stories:?}");
}
