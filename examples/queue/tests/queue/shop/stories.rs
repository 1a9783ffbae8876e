//! The outages that the shop survives without any code of its own.

use chinwag::Status;
use chinwag::sim::fault::{DiskFault, Fault, Quality};
use chinwag::sim::{check, millis, secs};
use futures_lite::future::zip;

use super::cluster::{Cluster, Load};
use crate::outages::{HANGS, leads};

impl Cluster {
    /// Sets prices and places orders, each five times a second. Asserts that no call fails after
    /// the first `excused` seconds, and that the orders of that time are shipped.
    async fn assert_serves(&self, seconds: u64, excused: u64) {
        let shop = self.balanced();
        let call = async |id: u64| {
            shop.set_price(id.to_string(), "7".into()).await?;
            shop.order(id).await
        };
        assert_eq!(self.load(Load { rate: 5, seconds, excused }, call).await, []);
        self.world.run_for(secs(3)).await;
        for id in 5 * excused..5 * seconds {
            assert!(*shop.order(id).await.expect("answered"), "order {id} is not shipped");
        }
    }

    /// Sets long prices on `host` until that fails, and returns their number.
    async fn fill_store(&self, host: u32) -> u64 {
        let mut count = 0_u64;
        while self.client(host).set_price(count.to_string(), "9".repeat(900)).await.is_ok() {
            count += 1;
        }
        count
    }

    fn leader(&self) -> u32 {
        (0..3).find(|host| leads(&self.world.node(*host).expect("it runs"))).expect("a leader")
    }
}

#[test]
#[ignore = "slow"]
fn a_rollout_waits_for_the_files_and_fails_no_call() {
    check(0..1, |world| async move {
        let cluster = Cluster::start(&world).await;
        let rollout = async {
            for host in 0..3 {
                world.now_goes_wrong().lasting(millis(1)).leave(host);
                cluster.until("it has exited", || cluster.exits().len() > host as usize).await;
                cluster.until("it has joined", || cluster.passes(host, "/health")).await;
                assert!(!cluster.passes(host, "/ready"), "it is ready with no file open");
                cluster.until("it is ready", || cluster.passes(host, "/ready")).await;
                cluster.client(host).order(0).await.expect("a ready node serves");
            }
        };
        zip(rollout, cluster.assert_serves(50, 0)).await;
        assert_eq!(cluster.exits(), [Ok(()), Ok(()), Ok(())]);
    });
}

#[test]
#[ignore = "slow"]
fn a_full_store_stays_readable_and_unready_until_it_has_room() {
    check(0..1, |world| async move {
        let cluster = Cluster::start(&world).await;
        world.now_goes_wrong().disk(0, DiskFault::Full);
        let count = cluster.fill_store(0).await;
        let shop = cluster.client(0);
        for step in 0..200 {
            assert!(!cluster.passes(0, "/ready") && cluster.passes(0, "/live"));
            // After 5 s, `needs` refuses the call.
            if step < 30 {
                assert!(shop.price("0".into()).await.expect("it is readable").is_some());
            }
            world.run_for(millis(100)).await;
        }
        world.calm().lasts(millis(1)).await;
        cluster.until("it is ready", || cluster.passes(0, "/ready")).await;
        world.run_for(secs(5)).await;
        shop.set_price("new".into(), "1".into()).await.expect("it takes writes");
        assert!(shop.price((count - 1).to_string()).await.expect("read").is_some());
        assert_eq!(cluster.exits(), []);
    });
}

#[test]
#[ignore = "slow"]
fn a_disk_error_of_either_part_ends_the_process() {
    check(0..1, |world| async move {
        let cluster = Cluster::start(&world).await;
        for (host, part) in [(0, "store"), (1, "raft orders")] {
            let earlier = cluster.exits().len();
            world.now_goes_wrong().disk(host, DiskFault::FailingSyncs);
            match part {
                "store" => _ = cluster.fill_store(host).await,
                _ => _ = cluster.client(host).order(1).await,
            }
            cluster.until("it has exited", || cluster.exits().len() > earlier).await;
            let error = cluster.exits().remove(earlier).expect_err("it needs a restart");
            assert!(error.starts_with(&format!("{part} has failed")), "{error}");
            world.calm().lasts(millis(1)).await;
            cluster.until("it is back", || cluster.passes(host, "/ready")).await;
        }
    });
}

#[test]
#[ignore = "slow"]
fn calls_and_orders_go_around_a_hung_disk_which_ends_no_process() {
    check(0..1, |world| async move {
        let cluster = Cluster::start(&world).await;
        let host = (cluster.leader() + world.choose(2)) % 3;
        world.now_goes_wrong().disk(host, HANGS);
        cluster.assert_serves(25, 15).await;
        assert!(!cluster.passes(host, "/health") && cluster.passes(host, "/live"));
        world.calm().lasts(millis(1)).await;
        cluster.until("it is ready", || cluster.passes(host, "/ready")).await;
        assert_eq!(cluster.exits(), []);
    });
}

#[test]
#[ignore = "slow"]
fn a_holder_that_is_cut_from_the_leader_gives_up_its_slots() {
    check(0..1, |world| async move {
        let cluster = Cluster::start(&world).await;
        let leader = cluster.leader();
        world.now_goes_wrong().partition([leader], [(leader + 1) % 3]);
        cluster.assert_serves(25, 15).await;
    });
}

/// Cuts the TCP of host 0 to its peers, and returns the errors of 1,000 calls from 15 s later.
async fn failures_without_tcp(cluster: &Cluster, is_refused: bool) -> Vec<Status> {
    let quality = if is_refused {
        Quality { opens_refused: true, reset: 1_000_000, ..Quality::default() }
    } else {
        Quality { no_streams: true, ..Quality::default() }
    };
    for (from, to) in [(vec![0], vec![1, 2]), (vec![1, 2], vec![0])] {
        cluster.world.now_goes_wrong().fault(Fault::Link { from, to, quality });
    }
    let shop = cluster.balanced();
    let call = async |number: u64| match number % 5 {
        0 => shop.price("1".into()).await.map(drop),
        _ => shop.set_price(number.to_string(), "7".into()).await.map(drop),
    };
    cluster.load(Load { rate: 50, seconds: 35, excused: 15 }, call).await
}

#[test]
#[ignore = "slow"]
fn calls_go_around_a_node_whose_tcp_to_its_peers_is_dropped_or_refused() {
    for is_refused in [false, true] {
        check(0..1, move |world| async move {
            let cluster = Cluster::start(&world).await;
            let failures = failures_without_tcp(&cluster, is_refused).await;
            assert!(failures.is_empty(), "{} calls fail: {}", failures.len(), failures[0]);
            let write = async || cluster.client(0).set_price("a".into(), "1".into()).await;
            assert!(write().await.expect_err("it is still cut off").may_have_run());
            world.calm().lasts(secs(8)).await;
            write().await.expect("it is connected again");
        });
    }
}

#[test]
#[ignore = "slow"]
fn slow_replicas_and_a_short_cut_fail_no_call() {
    check(0..1, |world| async move {
        let cluster = Cluster::start(&world).await;
        let shop = cluster.client(0);
        let call = async |number: u64| shop.set_price(number.to_string(), "7".into()).await;
        let load = Load { rate: 2, seconds: 12, excused: 0 };
        world.now_goes_wrong().lasting(secs(3)).partition([0], [1, 2]);
        assert_eq!(cluster.load(load, &call).await, []);
        for host in [1, 2] {
            world.now_goes_wrong().disk(host, DiskFault::SlowSyncs(secs(3)));
        }
        assert_eq!(cluster.load(load, &call).await, []);
    });
}
