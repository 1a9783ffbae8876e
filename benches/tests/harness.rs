//! Tests that the benchmark harness measures correctly.

use chinwag_benches::cluster::*;
use chinwag_benches::detection::*;
use chinwag_benches::table::*;
use chinwag_core::membership::Config;

#[test]
#[ignore = "slow"]
fn all_see_all_and_nobody_is_lost() {
    let mut cluster = Chinwag::new(20);
    while !cluster.is_converged() {
        assert!(cluster.now() < 60 * SECOND, "a join takes seconds");
        cluster.run_for(SECOND / 10);
    }
    let before = cluster.sent();
    cluster.run_for(30 * SECOND);
    assert!(cluster.is_converged());
    let sent = cluster.sent().since(before);
    // Each node sends one probe per second and gets a reply.
    assert!(sent.datagrams >= 20 * 30, "{sent:?}");
}

#[test]
#[ignore = "slow"]
fn a_cluster_is_the_same_twice() {
    let run = || {
        let mut cluster = Chinwag::new(10);
        cluster.run_for(20 * SECOND);
        (cluster.sent().datagrams, cluster.sent().datagram_bytes)
    };
    assert_eq!(run(), run());
}

#[test]
#[ignore = "slow"]
fn a_vanished_host_is_known_by_its_silence_and_a_killed_process_by_its_kernel() {
    let start = || -> Box<dyn Virtual> { Box::new(Chinwag::new(12)) };
    let known = end_nodes(&start, 12, &[Ending::Vanished, Ending::Killed], 2);
    let [vanished, killed] = &known[..] else { panic!("a list for each ending: {known:?}") };
    assert_eq!((vanished.len(), killed.len()), (2, 2));
    // `Config::lan` tolerates a pause of 8 s, so no death is declared sooner.
    assert!(vanished.iter().all(|known| known.half > 8.0 && known.all < 11.0), "{vanished:?}");
    assert!(killed.iter().all(|known| known.half > 0.0 && known.all < 0.2), "{killed:?}");
}

#[test]
#[ignore = "slow"]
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
#[ignore = "slow"]
fn a_percentile_is_one_of_the_values() {
    let values: Vec<f64> = (1..=200).rev().map(f64::from).collect();
    assert_eq!((percentile(&values, 50), percentile(&values, 99)), (100.0, 198.0));
    assert_eq!((percentile(&values[..12], 99), percentile(&values[..1], 50)), (200.0, 200.0));
}

fn table() -> Table {
    let mut table = Table::new("t", "T", "ns", Better::Lower).base("chinwag");
    table.add(Role::Main, "chinwag", "10", vec![10.0, 20.0, 40.0]);
    table.add(Role::Peer, "peer", "10", vec![5.0, 20.0, 10.0]);
    table.add(Role::Peer, "peer", "100", vec![3.0]);
    table
}

#[test]
#[ignore = "slow"]
fn a_ratio_is_the_median_of_the_rounds_ratios() {
    let table = table();
    assert_eq!(table.median(1, 0), Some(10.0));
    assert_eq!(table.ratio(1, 0), Some(0.5));
    assert_eq!(table.ratio(0, 0), Some(1.0));
    assert_eq!(table.main(), Some(0));
}

#[test]
#[ignore = "slow"]
fn what_was_not_measured_has_no_number() {
    let table = table();
    assert_eq!((table.median(0, 1), table.ratio(1, 1)), (None, None));
    assert_eq!(table.median(1, 1), Some(3.0));
    assert_eq!(median(Vec::new()), None);
}

#[test]
#[ignore = "slow"]
fn rounds_of_other_counts_are_compared_by_their_medians() {
    let mut table = table();
    table.add(Role::Peer, "once", "10", vec![30.0]);
    assert_eq!(table.ratio(2, 0), Some(1.5));
}

#[test]
#[ignore = "slow"]
fn figures_have_three_digits_that_count() {
    let cases = [
        (0.0, "0"),
        (0.0123, "0.012"),
        (1.234, "1.23"),
        (9.999, "10.0"),
        (12.34, "12.3"),
        (999.4, "999"),
    ];
    for (value, text) in cases.into_iter().chain([(1_234.0, "1,234"), (12_345_678.0, "12,345,678")])
    {
        assert_eq!(figure(value), text);
    }
}

#[test]
#[ignore = "slow"]
fn tables_are_read_as_they_were_written() {
    let path = std::env::temp_dir().join(format!("chinwag-tables-{}.json", std::process::id()));
    Tables { tables: vec![table()] }.write(&path).expect("a folder for what is temporary");
    let read = Tables::read(&path);
    std::fs::remove_file(&path).expect("it was written");
    let read = read.expect("it was written");
    assert_eq!(read.tables[0].ratio(1, 0), Some(0.5));
}
