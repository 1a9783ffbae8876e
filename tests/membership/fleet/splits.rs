//! Splits of large clusters.

use chinwag::Config;
use chinwag_lab::experiments::split::measure;

/// §4.18.
#[test]
#[ignore = "slow"]
fn both_sides_of_a_split_of_hundreds_are_right_within_twice_the_forgiven_pause() {
    let config = Config::lan();
    for (members, few) in [(120, 3), (300, 2), (300, 30)] {
        let split = measure(&config, members, few, 1);
        assert!(split.right_after.is_some_and(|it| it <= 2 * config.pause_forgiven), "{split:?}");
        assert!(split.datagrams_max <= 12 * members as u64 + 1_000, "{split:?}");
    }
}

/// §4.18. A node on a large side can miss a suspicion. It then treats the gossiped death as a new
/// suspicion, which takes longer (`docs/protocol.md` §4.5.1).
#[test]
#[ignore = "slow"]
fn two_halves_of_a_hundred_take_a_little_longer() {
    let config = Config::lan();
    let split = measure(&config, 200, 100, 1);
    let bound = 2 * config.pause_forgiven + config.probe_interval;
    assert!(split.right_after.is_some_and(|it| it <= bound), "{split:?}");
    assert!(split.datagrams_max <= 12 * 200 + 1_000, "{split:?}");
}
