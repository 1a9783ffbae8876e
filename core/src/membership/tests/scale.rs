//! What grows with the cluster, and what does not.

use super::std::eprintln;

use super::net::{Net, millis, secs};
use crate::membership::Config;
use crate::time::Instant;

/// `count` nodes start within a second through one seed. Returns the time to convergence, and the
/// most bytes one node sent.
fn join(seed: u64, count: usize, limit: core::time::Duration) -> (core::time::Duration, u64) {
    let mut net = Net::new(seed, Config::lan());
    net.checks_folds = false;
    let began = net.now;
    for host in 0..count {
        let at = began + secs(1) * u32::try_from(host).unwrap() / u32::try_from(count).unwrap();
        net.run_for(at.since(net.now));
        net.start(host, &[0]);
    }
    assert!(net.run_until(limit, Net::is_converged), "{count} nodes within {limit:?}");
    let took = net.now.since(began);
    let most = net.hosts.iter().map(|host| host.bytes_sent).max().unwrap();
    eprintln!("{count} nodes: all see all after {took:?}; the busiest sent {most} bytes");
    (took, most)
}

/// A single run is not representative, because it takes from 1.8 to 2.4 s depending on the seed.
#[test]
#[ignore = "slow"]
fn join_256_within_about_two_seconds() {
    let mut runs: [_; 7] = core::array::from_fn(|seed| join(seed as u64, 256, secs(10)));
    runs.sort_unstable();
    let median = runs[3].0;
    let most = runs.iter().map(|run| run.1).max().unwrap();
    assert!(median <= millis(2_250) && most <= 2_000_000, "{median:?}, {most} bytes");
}

#[test]
#[ignore = "slow"]
fn join_1000_within_five_seconds() {
    let (took, most) = join(11, 1_000, secs(20));
    assert!(took <= secs(5) && most <= 2_000_000, "{took:?}, {most} bytes");
}

#[test]
#[ignore = "slow"]
fn an_idle_cluster_sends_only_probes() {
    let mut net = Net::converged(12, Config::lan(), 32);
    net.run_for(secs(120));
    let before: u64 = net.hosts.iter().map(|host| host.datagrams_sent).sum();
    net.run_for(secs(100));
    let sent: u64 = net.hosts.iter().map(|host| host.datagrams_sent).sum::<u64>() - before;
    // Each node sends one ping and one ack per second. The only other traffic is an occasional ping
    // to an observed member that has long been silent (§4.15.1).
    assert!((6_200..=7_000).contains(&sent), "{sent} datagrams by 32 nodes in 100 s");
    assert_ne!(net.now, Instant::ZERO);
}
