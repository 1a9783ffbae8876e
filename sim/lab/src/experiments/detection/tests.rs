//! How soon each preset detects a death, and what it forgives.

use chinwag_sim::fault::Quality;

use super::*;

/// Median and 99th percentile, in seconds, for a host that vanishes among 16 members.
fn promised(name: &str) -> (f64, f64) {
    match name {
        "local" => (3.3, 3.6),
        "fast" => (2.0, 2.4),
        "lan" => (8.7, 9.2),
        "wan" => (33.7, 35.9),
        _ => panic!("nothing is promised of {name}"),
    }
}

fn preset(name: &str) -> Config {
    presets().into_iter().find(|(known, _)| *known == name).expect("a preset").1
}

#[test]
#[ignore = "slow"]
fn a_vanished_host_is_known_as_soon_as_promised() {
    for (name, config) in presets() {
        let (p50, p99) = promised(name);
        let times = known_after(&config, 16, Ends { members: 24, ..Ends::default() }, 7);
        let interval = config.probe_interval.as_secs_f64();
        let median = times[times.len() / 2].as_secs_f64();
        assert!((median - p50).abs() < interval / 2.0, "{name}: {median} s, and not {p50} s");
        let longest = times.last().expect("24").as_secs_f64();
        assert!(longest < p99 + interval / 4.0, "{name}: {longest} s, and not {p99} s");
    }
}

#[test]
#[ignore = "slow"]
fn a_pause_that_is_forgiven_kills_nobody() {
    for (name, config) in presets() {
        let still = |span| stand_still(&config, 16, 12, span, 7);
        assert_eq!(still(config.pause_forgiven), 0, "{name}");
        assert_eq!(still(config.pause_forgiven * 2), 12, "{name}, for twice as long");
    }
}

#[test]
#[ignore = "slow"]
fn killed_processes_are_known_to_all_at_once_also_if_there_are_several() {
    for at_once in [1, 2] {
        let ends = Ends { members: 4, at_once, are_killed: true, known_to_all: true };
        let times = known_after(&preset("lan"), 16, ends, 7);
        assert_eq!(times.len(), 4);
        let longest = times.last().expect("4").as_secs_f64();
        assert!(longest < 0.1, "{at_once} at once: {longest} s");
    }
}

#[test]
#[ignore = "slow"]
fn a_node_at_rest_sends_what_the_table_says_at_most() {
    for (name, bytes_max) in [("lan", 100), ("fast", 120)] {
        let bytes = at_rest(&preset(name), 256);
        assert!(bytes <= bytes_max, "{name}: {bytes} B/s");
    }
}

#[test]
#[ignore = "slow"]
fn many_hosts_that_vanish_together_are_known_nearly_as_soon_as_one() {
    let [one, many] = [1, 10].map(|at_once| {
        let ends = Ends { members: 10, at_once, ..Ends::default() };
        known_after(&preset("lan"), 200, ends, 7).last().expect("10").as_secs_f64()
    });
    assert!(many <= 1.2 * one, "{many} s, and {one} s for one");
}

#[test]
#[ignore = "slow"]
fn heavy_loss_kills_nobody_also_without_streams() {
    let members = 128;
    let span = Duration::from_mins(2);
    // What a node tries to send over a blocked stream counts, too.
    for (no_streams, bytes_max) in [(false, 300), (true, 550)] {
        let quality = Quality { loss: 200_000, no_streams, ..Quality::default() };
        let fault = Fault::Link { from: Vec::new(), to: Vec::new(), quality };
        let plan = Plan::default().with(SETTLES_FOR, span, fault);
        let mut world = world(&preset("lan"), members, plan, 7, true);
        world.record_deaths();
        let bytes = bytes_a_second(&mut world, SETTLES_FOR, span) / members as u64;
        println!("streams blocked: {no_streams}; {bytes} B/s a node");
        assert!(world.take_deaths().is_empty());
        assert!((120..=bytes_max).contains(&bytes), "{bytes} B/s");
    }
}
