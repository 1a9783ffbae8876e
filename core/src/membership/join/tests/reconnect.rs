//! Pings of dead members (`docs/protocol.md` §4.8.2).

use alloc::vec::Vec;

use crate::membership::Config;
use crate::membership::tests::net::{Net, addr, secs};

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

#[test]
#[ignore = "slow"]
fn s4_8_2_the_pings_of_a_dead_address_fade() {
    let [fresh, _, late] = foreign_datagrams(3, [5, 115, 60]);
    assert!(fresh > 250 && late < 12, "{fresh} in five minutes, {late} in the third hour");
}

#[test]
fn s4_8_2_a_large_cluster_pings_a_dead_address_no_more_than_a_small_one() {
    let [pings] = foreign_datagrams(40, [1]);
    assert!((150..330).contains(&pings), "{pings} pings, where eight nodes send 240");
}

#[test]
#[ignore = "slow"]
fn s4_8_2_many_real_deaths_do_not_hide_the_other_side_of_a_split() {
    for seed in 0..3 {
        let mut net = Net::converged(seed, Config::lan(), 40);
        net.checks_folds = false;
        net.run_for(secs(5));
        // The only seed is among them.
        net.silent.extend((0..34).map(addr));
        (0..34).for_each(|host| net.crash(host));
        net.partition(&Vec::from_iter(34..37), &Vec::from_iter(37..40));
        net.run_for(secs(60));
        net.cut.clear();
        assert!(net.run_until(secs(16), Net::is_converged), "seed {seed}");
    }
}
