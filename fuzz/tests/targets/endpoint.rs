//! The endpoint and its table (`docs/protocol.md` §4.9.5, §5.7.8), story by story, each from its
//! seed.

#![allow(clippy::print_stdout, reason = "a story that fails is named")]

use chinwag_core::rng::Rng;
use chinwag_fuzz::endpoint;

/// Runs `count` random inputs of one `kind`. Returns in how many of them each of the counters
/// `superseded`, `wrong_peers`, `displaced` and `answers` rose.
fn stories(kind: u8, count: u64, words: usize) -> [u64; 4] {
    let _turn = crate::turn();
    let mut sums = [0; 4];
    for seed in 0..count {
        let mut rng = Rng::new(seed);
        let story = (0..words).flat_map(|_| rng.next_u64().to_le_bytes());
        // The test harness shows this line if the seed fails.
        println!("story {seed}");
        let it = endpoint::run(&[kind].into_iter().chain(story).collect::<Vec<_>>());
        let reached = [it.superseded, it.wrong_peers, it.displaced, it.answers];
        sums.iter_mut().zip(reached).for_each(|(sum, count)| *sum += u64::from(count > 0));
    }
    sums
}

/// §4.9.5.
#[test]
#[ignore = "slow"]
fn whatever_a_table_is_told_calls_go_to_the_held_run() {
    let reached = stories(0, 500, 200);
    assert!(reached[..3].iter().all(|stories| *stories > 50), "{reached:?}");
}

/// §4.9.5.
#[test]
#[ignore = "slow"]
fn endpoints_heal_and_answer_each_other() {
    let [superseded, wrong_peers, _, answers] = stories(1, 40, 24);
    assert!(superseded.min(wrong_peers).min(answers) > 4, "{superseded}, {wrong_peers}, {answers}");
}
