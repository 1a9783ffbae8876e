//! A simulated run does not depend on the speed of the real host.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use chinwag::Consistency;
use chinwag_sim::{World, check, secs};

use crate::cluster::{Disks, Stores, id, open_disk, quick};

const HOSTS: usize = 5;

/// `check` runs a seed twice and compares the runs. In every second run, each disk operation blocks
/// for 1 ms of real time. That exposes code which reads the real clock, such as a lock that becomes
/// fair after half a millisecond.
#[test]
#[ignore = "slow"]
fn a_slow_host_changes_nothing() {
    let runs = AtomicU64::new(0);
    check(0..4, |world: World| {
        let is_slow = runs.fetch_add(1, Ordering::Relaxed) % 2 == 1;
        let real_time = Duration::from_millis(if is_slow { 1 } else { 0 });
        async move { all_write_at_once(&world, real_time).await }
    });
}

/// Starts overlapping writes on every host.
async fn all_write_at_once(world: &World, real_time: Duration) {
    let disks = Disks::default();
    let opened = disks.clone();
    let open = move |node: &chinwag::Node| {
        let mut disk = open_disk(opened.of(node.id()), node);
        disk.hooks.real_time = real_time;
        disk
    };
    let stores = Stores::start(world, HOSTS, open, quick).await;
    for number in 0..50_u64 {
        for host in 0..HOSTS {
            let store = stores.at(host).expect("a store");
            let node = world.node(u32::try_from(host).expect("few")).expect("a node");
            let users = store.keyspace("users").expect("a name");
            let value = format!("{number} by {}", id(host));
            // The result is ignored, because the test only needs both runs to be equal.
            node.spawn(async move { drop(users.put(number, value, Consistency::All).await) });
        }
        world.run_for(Duration::from_micros(u64::from(world.choose(1_000)))).await;
    }
    world.run_for(secs(5)).await;
}
