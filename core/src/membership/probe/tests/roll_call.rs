//! Many members that fall silent at once (`docs/protocol.md` §4.18).

use alloc::vec::Vec;

use crate::membership::Config;
use crate::membership::tests::net::{Net, addr, millis, secs};
use crate::rng::Rng;

/// A settled cluster of `count`, whose first `few` are cut off from the others.
fn split(seed: u64, config: Config, count: usize, few: usize) -> Net {
    let mut net = Net::converged(seed, config, count);
    net.checks_folds = false;
    net.run_for(secs(10) + millis(seed * 317));
    net.partition(&Vec::from_iter(0..few), &Vec::from_iter(few..count));
    net
}

/// §4.18.
#[test]
#[ignore = "slow"]
fn each_side_sees_only_itself_within_twice_the_forgiven_pause() {
    for config in [Config::local(), Config::lan(), Config::wan()] {
        for (seed, (count, few)) in (0..).zip([(4, 2), (5, 2), (30, 2), (30, 6), (30, 15)]) {
            let mut net = split(seed, config.clone(), count, few);
            net.run_for(2 * config.pause_forgiven);
            for (host, it) in net.hosts.iter().enumerate() {
                let side = if host < few { few } else { count - few };
                assert_eq!(it.machine.live_count() + 1, side, "host {host}, {few} of {count}");
            }
        }
    }
}

/// §4.18.3.
#[test]
fn a_node_without_a_witness_accuses_only_by_its_probes() {
    let mut net = split(1, Config::lan(), 30, 1);
    net.run_for(secs(30));
    let machine = &net.hosts[0].machine;
    assert!(machine.sizes().suspicions as u64 <= machine.stats().probes_failed);
    assert!(machine.is_cut_off() && machine.live_count() == 29);
}

/// §4.18.3.
#[test]
fn a_member_that_the_witness_reaches_is_not_accused() {
    let mut net = split(2, Config::lan(), 20, 3);
    net.cut.retain(|&(from, to)| from == 0 || to == 0);
    assert!(net.run_until(secs(10), |net| net.hosts[0].machine.roll_call.calls_everybody()));
    net.run_for(secs(5));
    let suspected = (3..20).filter(|&host| net.emitted(0, host).contains(&"suspected")).count();
    assert!(suspected as u64 <= net.hosts[0].machine.stats().probes_failed, "{suspected}");
}

/// §4.18.4.
#[test]
#[ignore = "slow"]
fn a_split_that_ends_within_the_forgiven_pause_kills_nobody() {
    for (seed, lasts) in (0..).zip([3_000, 5_000, 6_500, 7_500]) {
        let mut net = split(seed, Config::lan(), 40, 3);
        net.run_for(millis(lasts));
        net.cut.clear();
        net.run_for(secs(30));
        assert_eq!((net.count_emitted("died"), net.is_converged()), (0, true), "{lasts} ms");
    }
}

/// §4.18.1.
#[test]
#[ignore = "slow"]
fn one_silent_member_costs_no_roll_call() {
    let mut net = Net::converged(3, Config::lan(), 60);
    net.checks_folds = false;
    net.run_for(secs(30));
    net.silent.insert(addr(59));
    net.crash(59);
    for _ in 0..200 {
        net.run_for(millis(100));
        assert!(net.hosts.iter().all(|host| !host.machine.roll_call.calls_everybody()));
    }
    assert!(net.is_converged());
}

/// §4.18.4.
#[test]
#[ignore = "slow"]
fn both_survivors_of_a_small_cluster_learn_of_each_confirmed_suspicion() {
    let confirmed = |net: &Net, host: usize| {
        let claims = &net.hosts[host].machine.claims;
        let suspicions = claims.table().iter().filter_map(|it| claims.suspicions().get(it.0));
        suspicions.filter(|suspicion| suspicion.is_shortest()).count()
    };
    for seed in 0..100 {
        let mut net = split(seed, Config::lan(), 17, 2);
        for _ in 0..200 {
            let at_first = confirmed(&net, 0);
            net.run_for(millis(20));
            assert!(confirmed(&net, 1) >= at_first, "seed {seed}");
        }
        assert_eq!(confirmed(&net, 1), 15, "seed {seed}");
    }
}

/// §4.18.7.
#[test]
#[ignore = "slow"]
fn a_node_that_joins_during_a_short_split_is_soon_known_and_kills_nobody() {
    for seed in (0..200).chain([1_211]) {
        let mut rng = Rng::new(seed);
        let count = 3 + rng.index(5);
        let few = 1 + rng.index(count - 1);
        let mut net = Net::converged(seed, Config::lan(), count);
        net.run_for(secs(10) + millis(rng.below_u64(5_000)));
        net.partition(&Vec::from_iter(0..few), &Vec::from_iter(few..=count));
        let joins_after = rng.below_u64(if seed % 2 == 0 { 7_500 } else { 2_000 });
        net.run_for(millis(joins_after));
        net.start(count, &[few]);
        net.run_for(millis(7_500 - joins_after));
        net.cut.clear();
        // An exchange that began during the split may have to time out first.
        assert!(net.run_until(secs(8), Net::is_converged), "seed {seed}");
        net.run_for(secs(10));
        assert_eq!(net.count_emitted("died"), 0, "seed {seed}");
    }
}
