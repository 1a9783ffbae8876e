//! A node that hears no member at all (`docs/protocol.md` §4.18.5).

use alloc::vec::Vec;

use crate::id::Epoch;
use crate::membership::Config;
use crate::membership::tests::net::{Net, addr, id, millis, secs};
use crate::rng::Rng;

/// Returns a calm cluster, at a phase of the probe schedule that depends on `seed`.
fn settled(seed: u64, count: usize) -> Net {
    let mut net = Net::converged(seed, Config::lan(), count);
    net.run_for(secs(5) + millis(seed * 317 % 5_000));
    net
}

fn vanish(net: &mut Net, host: usize) {
    net.silent.insert(addr(host));
    net.crash(host);
}

/// §4.18.5.
#[test]
fn the_last_survivor_knows_within_eleven_seconds_of_the_last_death() {
    for (seed, count) in (0..).zip([3, 5, 7, 17]) {
        for gap in [0, 700] {
            let mut net = settled(seed, count);
            for host in 1..count {
                net.run_for(millis(gap));
                vanish(&mut net, host);
            }
            assert!(net.run_until(secs(11), Net::is_converged), "{count} nodes, {gap} ms apart");
            assert_eq!(net.emitted(0, count - 1), ["joined", "suspected", "died"]);
            net.run_for(secs(20));
            assert!(net.hosts[0].machine.is_cut_off(), "§4.17.4");
        }
    }
}

/// §4.20.
#[test]
fn the_last_survivor_of_a_larger_cluster_needs_minutes() {
    for (count, time_max) in [(18, secs(60)), (30, secs(180))] {
        let mut net = settled(0, count);
        (1..count).for_each(|host| vanish(&mut net, host));

        assert!(!net.run_until(time_max / 2, Net::is_converged), "{count} nodes");
        assert!(net.run_until(time_max / 2, Net::is_converged), "{count} nodes");
    }
}

/// §4.18.5.
#[test]
fn replacements_at_new_addresses_are_admitted_within_twelve_seconds() {
    for seed in 0..5 {
        let mut net = settled(seed, 3);
        for host in [1, 2] {
            vanish(&mut net, host);
            net.start_as(host, id(host), addr(10 + host), Epoch::at(net.clock().wall), &[0]);
        }
        assert!(net.run_until(secs(12), Net::is_converged), "seed {seed}");
    }
}

/// Cuts one node off, cuts every link, or pauses all nodes but one. Returns the connected nodes.
fn disturb(net: &mut Net, rng: &mut Rng, lasts: u64) -> Vec<usize> {
    let count = net.hosts.len();
    let others = Vec::from_iter(1..count);
    let kind = rng.below(3);
    match kind {
        0 => net.partition(&[0], &others),
        1 => (0..count).for_each(|host| net.partition(&[host], &Vec::from_iter(0..host))),
        _ => others.iter().for_each(|&host| net.stall(host, millis(lasts))),
    }
    net.run_for(millis(lasts));
    net.cut.clear();
    if kind == 1 { Vec::new() } else { others }
}

/// §4.18.5.
#[test]
#[ignore = "slow"]
fn a_cut_or_pause_of_up_to_seven_and_a_half_seconds_kills_nobody() {
    for seed in 0..300 {
        let mut rng = Rng::new(seed);
        let mut net = settled(seed, 3 + rng.index(5));
        let lasts = if seed % 2 == 0 { 7_500 } else { rng.below_u64(7_500) };
        disturb(&mut net, &mut rng, lasts);
        net.run_for(secs(60));
        assert_eq!((net.count_emitted("died"), net.is_converged()), (0, true), "seed {seed}");
    }
}

/// §4.18.5.
#[test]
#[ignore = "slow"]
fn after_an_emptied_view_no_connected_member_declares_another_dead() {
    for seed in 0..300 {
        let mut rng = Rng::new(seed);
        let mut net = settled(seed, 3 + rng.index(5));
        let lasts = 7_500 + rng.below_u64(20_000);
        let connected = disturb(&mut net, &mut rng, lasts);
        assert!(net.run_until(secs(15), Net::is_converged), "seed {seed}");
        net.run_for(secs(30));
        for &host in &connected {
            let has_died = |&other: &usize| net.emitted(host, other).contains(&"died");
            assert!(!connected.iter().any(has_died), "seed {seed}");
        }
    }
}

/// §4.18.5.
#[test]
fn a_node_that_hears_nothing_gossips_only_the_accusations_of_its_probes() {
    let mut net = settled(1, 12);
    net.cut.extend((1..12).map(|host| (host, 0)));
    net.run_for(secs(5));
    let deaf = &net.hosts[0].machine;
    assert_eq!(deaf.sizes().suspicions, 11);
    let is_gossiped = |&host: &usize| net.emitted(1, host).contains(&"suspected");
    assert!((2..12).filter(is_gossiped).count() as u64 <= deaf.stats().probes_failed);
}

/// §4.18.6.
#[test]
fn a_joiner_is_the_witness_that_the_last_survivor_lacked() {
    for seed in 0..6 {
        let mut net = settled(seed, 7);
        (1..7).for_each(|host| vanish(&mut net, host));
        net.run_for(secs(2 + seed));
        net.start(7, &[0]);
        net.run_for(secs(9 - seed));
        assert_eq!(net.hosts[0].machine.live_count(), 1, "seed {seed}");
    }
}
