//! How a node finds the cluster through its seeds, and how the parts of a split cluster find each
//! other by pinging dead members (`docs/protocol.md` §4.8).

use alloc::collections::BTreeSet;
use alloc::vec;
use alloc::vec::Vec;
use core::net::SocketAddr;

use super::*;
use crate::membership::tests::bench::Bench;
use crate::membership::tests::net::{Net, addr, millis, secs};
use crate::membership::{
    Config, Destination, Event, Membership, Plane, SEED_TRIES_MAX, SEED_TRY_INTERVAL, SEEDS_MAX,
};

/// A lone machine that was asked to join.
fn lone(net: &mut Net) -> usize {
    let host = net.hosts.len();
    net.start(host, &[]);
    net.hosts[host].seeds.clear();
    host
}

fn isolated(net: &Net, host: usize) -> usize {
    let events = net.hosts[host].events.iter();
    events.filter(|(_, event)| matches!(event, Event::Isolated)).count()
}

/// §4.8.4: refusing and silent seeds do not block a join. Tries rotate, so the one good seed is
/// found in one pass, wherever it is in the list.
#[test]
fn one_good_seed_among_many_is_found_in_one_pass() {
    for (others, is_silent, limit) in [
        (19, false, millis(600)),
        (63, false, secs(2)),
        (7, true, SEED_TRY_INTERVAL * 8),
        (19, true, Config::lan().sync_timeout * 2 + secs(3)),
    ] {
        for seed in 0..20 {
            let mut net = Net::converged(seed, Config::lan(), 2);
            let mut seeds: Vec<usize> = (100..100 + others).collect();
            seeds.insert(usize::try_from(seed).unwrap() % others, 0);
            if is_silent {
                net.swallowed
                    .extend(seeds.iter().map(|&host| addr(host)).filter(|&at| at != addr(0)));
            }
            net.start(2, &seeds);
            assert!(net.run_until(limit, Net::is_converged), "{others}, {is_silent}, {seed}");
        }
    }
}

/// §4.8.4: any number of seeds is tried: each round takes the next ones, and none is tried again
/// before all the others were.
#[test]
#[ignore = "slow"]
fn every_seed_is_tried_before_one_is_tried_again() {
    for count in [SEEDS_MAX, SEEDS_MAX * 2 + 44] {
        let mut net = Net::new(count as u64, Config::local());
        let host = lone(&mut net);
        let all: Vec<SocketAddr> = (100..100 + count).map(addr).collect();
        net.hosts[host].seeds.clone_from(&all);
        net.swallowed.extend(&all);
        net.tap_to = Some(Vec::new());
        net.run_for(secs(600));
        let tried = net.tap_to.take().unwrap();
        let first: BTreeSet<_> = tried.iter().take(SEEDS_MAX).collect();
        assert_eq!(first.len(), SEEDS_MAX, "{count}: the first ones are all different");
        let tried: BTreeSet<_> = tried.into_iter().collect();
        assert_eq!(tried.len(), count, "all were tried");
    }
}

/// §4.8.4: the number of concurrent join attempts is limited, however many seeds are silent.
#[test]
fn few_tries_are_open_at_once() {
    let mut net = Net::new(5, Config::lan());
    let host = lone(&mut net);
    net.hosts[host].seeds = (100..164).map(addr).collect();
    net.swallowed.extend((100..164).map(addr));
    let mut most = 0;
    for _ in 0..600 {
        net.run_for(millis(100));
        most = most.max(net.hosts[host].machine.sizes().exchanges);
    }
    assert_eq!(most, SEED_TRIES_MAX);
}

/// §4.8.1: names are looked up for as long as a node runs, also when all seeds are in the view,
/// and about as often in a cluster of any size.
#[test]
#[ignore = "slow"]
fn names_are_looked_up_again_for_ever_at_a_rate_that_does_not_grow() {
    for count in [1, 4, 8, 32] {
        let mut net = Net::converged(count as u64, Config::lan(), count.max(2));
        if count == 1 {
            net.crash(1);
            net.run_for(secs(120));
        }
        net.run_for(secs(60));
        for host in &mut net.hosts {
            host.lookups.clear();
        }
        let span = 1_200;
        net.run_for(secs(span));
        let interval = match count {
            1 => Config::lan().join_retry_max,
            count => Config::lan().seed_interval * u32::try_from(count.max(8)).unwrap() / 8,
        };
        for host in net.hosts.iter().filter(|host| host.is_up) {
            let gaps = host.lookups.windows(2).map(|pair| pair[1].since(pair[0]));
            let longest = gaps.max().expect("it looks up again and again");
            assert!(longest <= interval * 5 / 4, "{count}: {longest:?}");
        }
        let lookups: usize = net.hosts.iter().map(|host| host.lookups.len()).sum();
        let most = span * 8 / 15 * 3 / 2;
        assert!(lookups as u64 <= most, "{count} nodes look up {lookups} times in {span} s");
    }
}

/// §4.8.1: seed names first resolve to each half's own addresses, so two clusters form. They merge
/// within two look-up intervals after one node resolves all addresses.
#[test]
#[ignore = "slow"]
fn islands_meet_within_two_intervals() {
    for seed in 0..10 {
        let mut net = Net::new(seed, Config::lan());
        for host in 0..12 {
            let half = host % 2;
            net.start(host, &[half, half + 2]);
        }
        net.run_for(secs(60));
        let view = |net: &Net| net.hosts.iter().map(|host| host.machine.live_count()).max();
        assert_eq!(view(&net), Some(5), "two islands of six");
        net.hosts[4].seeds = (0..4).map(addr).collect();
        let interval = net.config.seed_interval;
        assert!(net.run_until(interval * 2, Net::is_converged), "{seed}");
    }
}

/// §4.8.1: a zone that was cut off for longer than tombstones live is found again through names.
#[test]
fn a_zone_that_everybody_has_forgotten_is_found_again() {
    let config = Config { tombstone_lifetime: secs(60), ..Config::lan() };
    let mut net = Net::converged(3, config, 6);
    for (number, host) in net.hosts[..6].iter_mut().enumerate() {
        // During the partition, seed names resolve only to the local side.
        host.seeds = if number < 3 { vec![addr(0)] } else { vec![addr(3)] };
    }
    net.partition(&[0, 1, 2], &[3, 4, 5]);
    net.run_for(secs(600));
    assert_eq!(net.hosts[0].machine.sizes().tombstones, 0, "forgotten");
    net.cut.clear();
    for host in &mut net.hosts {
        host.seeds = vec![addr(0), addr(3)];
    }
    assert!(net.run_until(net.config.seed_interval * 2, Net::is_converged));
}

/// §4.8.1: a node reports its isolation once after a failed first round, and again if it later
/// loses all members. A node whose only seed is itself reports nothing.
#[test]
fn a_node_that_never_joined_reports_that_it_is_alone() {
    let mut net = Net::new(1, Config::lan());
    net.start(0, &[0]);
    net.run_for(secs(60));
    assert_eq!(isolated(&net, 0), 0, "its own seed");
    net.start(1, &[7]);
    net.run_for(millis(400));
    assert_eq!(isolated(&net, 1), 1, "after the first round");
    net.run_for(secs(120));
    assert_eq!(isolated(&net, 1), 1, "once");
    net.hosts[1].seeds.push(addr(0));
    assert!(net.run_until(secs(15), Net::is_converged));
    net.crash(0);
    net.run_for(secs(120));
    assert_eq!(isolated(&net, 1), 2, "the last other member is gone");
    net.start(2, &[]);
    net.run_for(millis(400));
    assert_eq!(isolated(&net, 2), 1, "its names have no address");
}

/// §4.8.3: an answer that comes late is used when it comes, and addresses that are known are tried
/// without waiting for it.
#[test]
fn each_answer_is_used_when_it_comes() {
    let mut net = Net::new(4, Config::lan());
    net.start(0, &[]);
    let host = lone(&mut net);
    net.run_for(secs(5));
    let sent = |machine: &mut Membership, now| {
        let mut bytes = Vec::new();
        let mut to = Vec::new();
        while let Some(transmit) = machine.poll_transmit(now, &mut bytes) {
            to.extend((transmit.plane == Plane::Stream).then_some(transmit.to.addr));
        }
        to
    };
    let now = net.clock();
    let machine = &mut net.hosts[host].machine;
    machine.join(now);
    machine.handle_timeout(now);
    assert!(machine.poll_lookup());
    machine.handle_seeds(now, &[addr(50)]);
    assert_eq!(sent(machine, now), [addr(50)]);
    machine.handle_seeds(now, &[addr(50), addr(51)]);
    assert_eq!(sent(machine, now), [addr(51)], "and the first one is not tried twice in a round");
    machine.handle_stream_failed(now, Destination::new(addr(50), None));
    machine.handle_timeout(now);
    assert!(sent(machine, now).is_empty(), "nothing is left in this round");
    machine.join(now);
    machine.handle_timeout(now);
    assert_eq!(sent(machine, now), [addr(50)], "without an answer to this round's look-up");
}

/// §4.8: a round that the user cuts short, by adding a seed, has not failed.
#[test]
fn a_round_that_is_cut_short_reports_no_isolation() {
    let mut net = Net::new(1, Config::lan());
    net.swallowed.insert(addr(1));
    net.start(0, &[1]);
    let is_isolated = |net: &Net| net.hosts[0].events.iter().any(|(_, it)| *it == Event::Isolated);
    for _ in 0..5 {
        net.run_for(secs(1) / 100);
        net.with(0, |machine, now| machine.join(now));
    }
    assert!(!is_isolated(&net));
    assert!(net.run_until(secs(1), is_isolated));
}

/// §4.8.4: the first few attempts start together. Each further one starts after a delay or a
/// failure.
#[test]
fn seeds_are_tried_a_few_at_once_and_then_one_by_one() {
    let mut bench = Bench::new(0);
    let mut join = Join::new(&Config::lan());
    let mut sync = AntiEntropy::default();
    join.due = Some(Instant::ZERO);
    join.pass(&mut bench.at(0), &mut sync);
    assert!(join.is_lookup_wanted);
    join.due = None;
    let seeds: Vec<SocketAddr> = (0..=7).map(|id| Bench::node(id).1).collect();
    join.set_seeds(&mut bench.at(1), &seeds);
    join.try_seeds(&mut bench.at(1), &mut sync);
    assert_eq!((sync.seeds_asked(), join.due()), (3, Some(bench.at(251).now)));
    join.pass(&mut bench.at(251), &mut sync);
    assert_eq!(sync.seeds_asked(), 4);
    join.tried(bench.at(260).now);
    join.pass(&mut bench.at(260), &mut sync);
    assert_eq!(sync.seeds_asked(), 5);
}

/// Returns the datagrams that another cluster's node gets at the address of a dead member, in
/// each of these spans of minutes.
fn foreign_datagrams<const N: usize>(count: usize, minutes: [u64; N]) -> [u64; N] {
    let mut net = Net::converged(1, Config::lan(), count);
    net.checks_folds = false;
    let last = count - 1;
    net.silent.insert(addr(last));
    net.crash(last);
    net.run_for(secs(15));
    net.config.cluster = "other".into();
    net.start(last, &[]);
    let mut before = 0;
    minutes.map(|minutes| {
        net.run_for(secs(60 * minutes));
        let all = net.hosts[last].machine.stats().foreign_cluster;
        all - core::mem::replace(&mut before, all)
    })
}

/// §4.8.2.
#[test]
#[ignore = "slow"]
fn the_pings_of_a_dead_address_fade() {
    let [fresh, _, late] = foreign_datagrams(3, [5, 115, 60]);
    assert!(fresh > 250 && late < 12, "{fresh} in five minutes, {late} in the third hour");
}

/// §4.8.2.
#[test]
fn a_large_cluster_pings_a_dead_address_no_more_than_a_small_one() {
    let [pings] = foreign_datagrams(40, [1]);
    assert!((150..330).contains(&pings), "{pings} pings, where eight nodes send 240");
}

/// §4.8.2.
#[test]
#[ignore = "slow"]
fn many_real_deaths_do_not_hide_the_other_side_of_a_split() {
    for seed in 0..3 {
        let mut net = Net::converged(seed, Config::lan(), 40);
        net.checks_folds = false;
        net.run_for(secs(5));
        // The vanished hosts include the only seed.
        net.silent.extend((0..34).map(addr));
        (0..34).for_each(|host| net.crash(host));
        net.partition(&Vec::from_iter(34..37), &Vec::from_iter(37..40));
        net.run_for(secs(60));
        net.cut.clear();
        assert!(net.run_until(secs(16), Net::is_converged), "seed {seed}");
    }
}

/// §4.8.2, §4.5.1: members learn that they are considered dead or suspect.
#[test]
fn the_dead_are_notified() {
    let mut net = Net::converged(8, Config::lan(), 6);
    for host in &mut net.hosts[..6] {
        host.seeds.clear();
    }
    net.partition(&[0, 1, 2], &[3, 4, 5]);
    net.run_for(secs(600));
    assert_eq!(net.hosts[0].machine.live_count(), 2);
    net.cut.clear();
    assert!(net.run_until(secs(30), Net::is_converged));
}
