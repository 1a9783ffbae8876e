use chinwag_core::membership::Config;

use chinwag_benches::cluster::{Chinwag, Ending, Virtual};
use chinwag_benches::detection::*;

#[test]
fn a_vanished_host_is_known_by_its_silence_and_a_killed_process_by_its_kernel() {
    let start = || -> Box<dyn Virtual> { Box::new(Chinwag::new(12)) };
    let known = end_nodes(&start, 12, &[Ending::Vanished, Ending::Killed], 2);
    let [vanished, killed] = &known[..] else { panic!("a list for each ending: {known:?}") };
    assert_eq!((vanished.len(), killed.len()), (2, 2));
    // `Config::lan` forgives a pause of 8 s.
    assert!(vanished.iter().all(|known| known.half > 8.0 && known.all < 11.0), "{vanished:?}");
    assert!(killed.iter().all(|known| known.half > 0.0 && known.all < 0.2), "{killed:?}");
}

#[test]
fn lost_pings_are_sent_again_and_kill_nobody() {
    let run = |loss| {
        let mut cluster = Chinwag::with_loss(8, Config::lan(), loss, 1);
        leave_alone(&mut cluster, 8, 60)
    };
    let (sound, lossy) = (run(0), run(20));
    assert_eq!((sound.deaths, lossy.deaths), (0, 0));
    assert!(lossy.bytes > sound.bytes * 1.1, "{sound:?} {lossy:?}");
}

#[test]
fn a_percentile_is_one_of_the_values() {
    let values: Vec<f64> = (1..=200).rev().map(f64::from).collect();
    assert_eq!((percentile(&values, 50), percentile(&values, 99)), (100.0, 198.0));
    assert_eq!((percentile(&values[..12], 99), percentile(&values[..1], 50)), (200.0, 200.0));
}
