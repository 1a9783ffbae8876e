//! Writes wait for a copy in another data centre (PROTOCOL.md §6.3.14).

use std::time::Duration;

use chinwag::Config;
use chinwag::Consistency::{self, LocalQuorum, One, Quorum, Three, Two};
use chinwag::select::Nearest;
use chinwag_sim::fault::{Fault, Quality};
use chinwag_sim::{World, check, millis, secs};
use chinwag_store::ReplicaState;
use chinwag_tests::cases::{case, check_cases};

use crate::deployment::{Deployment, End, Shape, id_of};
use crate::switched::DiskState;

/// The hosts 0 and 1 are in `us`, and the others in `eu`.
fn site(host: u32) -> &'static str {
    if host < 2 { "us" } else { "eu" }
}

/// The host on which the user runs.
const USER: u32 = 2;

/// Two data centres, of which `us` has `far` replicas and `eu` has `near`.
struct Sites {
    deployment: Deployment,
    rtt: Duration,
}

impl Sites {
    async fn start(world: &World, far: u32, near: u32, rtt: Duration) -> Self {
        let shape = Shape { site, preset: Config::wan, ..Shape::new(2 + near, 2 + near) };
        let sites = Self { deployment: Deployment::start(world, shape).await, rtt };
        if far == 1 {
            sites.deployment.store(1).retire().await.expect("the others run");
        }

        sites.set_far_link(sites.healthy(), secs(3_600));
        // Give the probes time to measure the round trips.
        world.run_for(secs(90)).await;
        sites
    }

    fn healthy(&self) -> Quality {
        Quality { delay: self.rtt / 2, ..Quality::default() }
    }

    fn set_far_link(&self, quality: Quality, time: Duration) {
        let eu = 2..self.deployment.hosts;
        for (from, to) in [(0..2, eu.clone()), (eu, 0..2)] {
            let link = Fault::Link { from: from.collect(), to: to.collect(), quality };
            self.deployment.world.now_goes_wrong().lasting(time).fault(link);
        }
    }

    /// Makes `count` writes in a row. Returns for each its time, and whether `us` has confirmed it.
    async fn write(&self, count: u64, level: Consistency) -> Vec<(Duration, bool)> {
        let world = &self.deployment.world;
        let keyspace = self.deployment.keyspace(USER);

        let mut results = Vec::new();
        for key in 0..count {
            let began = world.now();
            let written = keyspace.put(key, "x", level).await.expect("`eu` has enough replicas");
            let is_remote = written.replicas.iter().any(|id| *id < id_of(2));
            results.push((world.now() - began, is_remote));
        }
        results
    }

    async fn assert_all_remote(&self, level: Consistency, case: &str) {
        let results = self.write(100, level).await;
        let local = results.iter().filter(|(_, is_remote)| !is_remote).count();
        assert_eq!(local, 0, "{case}: {level:?} is confirmed in `eu` alone at {:?}", self.rtt);

        let longest = results.iter().map(|(time, _)| *time).max().expect("some");
        assert!(longest < self.rtt + millis(40), "{case}: {level:?} takes {longest:?}");
    }
}

#[test]
#[ignore = "slow"]
fn a_write_has_a_remote_copy_whatever_the_selector() {
    for (near, rtt) in [(2, 60), (2, 150), (4, 150)] {
        check(0..1, move |world| async move {
            let sites = Sites::start(&world, 1, near, millis(rtt)).await;
            let levels: &[_] = if near == 2 { &[Quorum, One] } else { &[Quorum, Two, Three] };
            for level in levels {
                sites.assert_all_remote(*level, "the default selector").await;
            }

            world.node(USER).expect("it runs").set_selector(Nearest);
            for level in levels {
                sites.assert_all_remote(*level, "`Nearest`").await;
            }
        });
    }
}

#[test]
#[ignore = "slow"]
fn a_write_has_a_remote_copy_after_a_slow_spell_and_after_local_writes() {
    check(0..2, |world| async move {
        let sites = Sites::start(&world, 1, 2, millis(60)).await;
        sites.set_far_link(Quality { delay: millis(400), ..Quality::default() }, secs(10));
        let until = world.now() + secs(12);
        while world.now() < until {
            sites.write(1, Quorum).await;
        }
        world.run_for(secs(2)).await;
        sites.assert_all_remote(Quorum, "after a slow spell").await;

        let local = sites.write(300, LocalQuorum).await;
        assert!(local.iter().all(|(time, _)| *time < millis(30)), "it waits for no far replica");
        sites.assert_all_remote(Quorum, "after local writes").await;
    });
}

/// Gossip has not measured the round trip to each replica yet.
#[test]
#[ignore = "slow"]
fn a_write_has_a_remote_copy_right_after_a_restart() {
    check(0..2, |world| async move {
        let sites = Sites::start(&world, 1, 2, millis(150)).await;
        sites.deployment.down([USER], End::Crash).await;
        sites.deployment.up([USER]).await;
        sites.deployment.ready([USER]).await;
        let sees_us = || sites.deployment.state(USER, 0) == Some(ReplicaState::Ready);
        sites.deployment.until(secs(30), "it sees the remote voter", sees_us).await;
        world.run_for(secs(1)).await;
        sites.assert_all_remote(Quorum, "after a restart").await;
    });
}

#[test]
#[ignore = "slow"]
fn a_cut_or_overloaded_far_link_costs_a_few_round_trips() {
    for (far, is_cut) in [(1, true), (2, true), (1, false)] {
        check(0..2, move |world| async move {
            let sites = Sites::start(&world, far, 3, millis(60)).await;
            sites.write(50, Quorum).await;
            if is_cut {
                sites.deployment.split(&[0, 1], secs(600));
            } else {
                sites
                    .set_far_link(Quality { bandwidth: Some(20_000), ..sites.healthy() }, secs(60));
                let keyspace = sites.deployment.keyspace(USER);
                keyspace.put("large", vec![7; 500_000], LocalQuorum).await.expect("`eu` runs");
            }

            let results = sites.write(400, Quorum).await;
            let longest = results.iter().map(|(time, _)| *time).max().expect("some");
            let slow = results.iter().filter(|(time, _)| *time > sites.rtt).count();
            println!(
                "{far} far, cut {is_cut}: the longest write takes {longest:?}, {slow} are slow"
            );
            assert!(longest < if is_cut { 7 * sites.rtt } else { secs(1) }, "{longest:?}");
            assert!(!is_cut || slow < 50, "{slow} writes wait for a site that is cut off");
        });
    }
}

#[test]
#[ignore = "slow"]
fn writes_stop_waiting_for_a_far_disk_until_it_is_quick_again() {
    let cases = [case("it is slow", [0], DiskState::Slow), case("it hangs", [1], DiskState::Hung)];
    check_cases(0..2, &cases, |world, state| async move {
        let sites = Sites::start(&world, 1, 2, millis(60)).await;
        let switch = sites.deployment.disks.switch(id_of(0));
        switch.set(state);
        sites.write(30, Quorum).await;

        let results = sites.write(200, Quorum).await;
        let slow = results.iter().filter(|(time, _)| *time > 2 * sites.rtt).count();
        assert!(slow < 20, "{slow} writes wait in vain");

        // The writer never pauses, so the queue for `us` does not run empty by itself.
        switch.set(DiskState::Working);
        let until = world.now() + secs(3);
        while world.now() < until {
            sites.write(1, Quorum).await;
        }
        sites.assert_all_remote(Quorum, "after the repair").await;
    });
}

/// Among so many members, gossip needs more than `timeout` to learn the new round trip.
#[test]
#[ignore = "slow"]
fn a_steady_writer_has_remote_copies_again_on_a_longer_route() {
    check(0..1, |world| async move {
        let mut sites = Sites::start(&world, 1, 8, millis(10)).await;
        sites.set_far_link(Quality { delay: millis(100), ..Quality::default() }, secs(600));
        sites.rtt = millis(210);

        let until = world.now() + secs(60);
        while world.now() < until {
            sites.write(1, Quorum).await;
            world.run_for(millis(50)).await;
        }
        sites.assert_all_remote(Quorum, "on a longer route").await;
    });
}

#[test]
#[ignore = "slow"]
fn the_misses_of_a_past_cut_cost_no_remote_copy() {
    check(0..2, |world| async move {
        let sites = Sites::start(&world, 1, 2, millis(150)).await;
        sites.write(300, LocalQuorum).await;
        sites.deployment.split(&[0, 1], secs(8));
        sites.write(3, Quorum).await;
        world.run_for(secs(120)).await;

        // This write is still on its way to `us` when the next one begins.
        sites.write(1, LocalQuorum).await;
        sites.assert_all_remote(Quorum, "long after a cut").await;
    });
}

#[test]
#[ignore = "slow"]
fn another_remote_voter_replaces_one_that_is_paused() {
    check(0..2, |world| async move {
        let sites = Sites::start(&world, 2, 3, millis(60)).await;
        sites.write(300, LocalQuorum).await;
        world.now_goes_wrong().lasting(secs(20)).pause(0);

        let results = sites.write(100, Quorum).await;
        assert!(results.iter().all(|(time, is_remote)| *is_remote && *time < 4 * sites.rtt));
    });
}

#[test]
#[ignore = "slow"]
fn in_one_data_centre_no_write_waits_for_a_paused_replica() {
    check(0..2, |world| async move {
        let deployment = Deployment::start(&world, Shape::new(3, 3)).await;
        let keyspace = deployment.keyspace(0);
        for key in 0..200 {
            if key == 100 {
                world.now_goes_wrong().lasting(secs(20)).pause(2);
            }
            let began = world.now();
            keyspace.put(key, "x", Quorum).await.expect("two run");
            assert!(world.now() - began < millis(30), "{key}: {:?}", world.now() - began);
        }
    });
}
