//! An encrypted stream with an attacker in its middle (`docs/protocol.md` §5.13), story by story,
//! each from its seed.

use chinwag_core::rng::Rng;
use chinwag_fuzz::{allocated, tls_stream};

/// The approximate length of the longest random input, in bytes.
const STORY_LEN: usize = 240;
const STORIES: u64 = 300;

/// §5.13.
#[test]
#[ignore = "slow"]
fn whatever_a_peer_sends_it_is_read_refused_or_an_end() {
    let _turn = crate::turn();
    let (mut whole, mut changed, mut held) = (0, 0, 0);
    for seed in 0..STORIES {
        let mut rng = Rng::new(seed);
        let words = 2 + rng.below_u64(STORY_LEN as u64 / 8);
        let story: Vec<u8> = (0..words).flat_map(|_| rng.next_u64().to_le_bytes()).collect();
        // The test harness shows this line if the seed fails.
        println!("story {seed}");
        let reached = tls_stream::run(&story, allocated);
        whole += u64::from(reached.read > 0 && !reached.is_changed);
        changed += u64::from(reached.read > 0 && reached.is_changed);
        held = held.max(reached.held);
    }
    println!("{whole} whole, {changed} changed after bytes had come, {held} bytes held");
    assert!(whole > STORIES / 50 && changed > STORIES / 20, "{whole} and {changed}");
}
