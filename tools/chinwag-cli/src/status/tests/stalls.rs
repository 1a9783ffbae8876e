//! Voters that answer and make no progress are missing, and those that are only slow are not.

use std::assert_matches;
use std::time::Duration;

use chinwag_openraft::Settings;
use chinwag_sim::fault::{DiskFault, Fault, Quality};
use chinwag_sim::{check, millis, secs};
use chinwag_tests::cases::{case, check_cases};
use chinwag_tests::log::Log;
use chinwag_tokio::Consistency;

use super::cluster::{Cluster, HANGS, RAFT, STORE, id};
use crate::status::part::Ids;

const ANSWERING: &str = "chinwag_raft_group_voters_answering";
const STORE_MISSING: &str = "chinwag_store_voters_missing";

/// Asserts twice a second that Raft and the store count every voter, except that of `excused`.
async fn assert_none_missing(cluster: &Cluster, time: Duration, excused: Option<u32>) {
    let until = cluster.world.now() + time;
    let excused = Ids::from_iter(excused.map(id));
    while cluster.world.now() < until {
        let status = cluster.status(&[]).await;
        for part in [RAFT, STORE] {
            assert!(status.missing(part).is_subset(&excused), "{:?}", status.screen);
        }
        cluster.world.run_for(millis(500)).await;
    }
}

#[test]
#[ignore = "slow"]
fn a_voter_whose_disk_hangs_is_missing_until_the_disk_returns() {
    let cases = [case("the leader", [0], true), case("a follower", [1], false)];
    check_cases(0..2, &cases, |world, is_leader| async move {
        let log = Log::warnings();
        let cluster = Cluster::busy(&world).await;
        let [leader, follower, other] = cluster.by_role().await;
        let hung = if is_leader { leader } else { follower };
        world.now_goes_wrong().lasting(secs(16)).disk(hung, HANGS);
        world.run_for(secs(8)).await;
        for _ in 0..7 {
            world.run_for(secs(1)).await;
            let status = cluster.status(&[]).await;
            assert_eq!(
                [RAFT, STORE].map(|it| status.missing(it)),
                [(); 2].map(|()| [id(hung)].into())
            );
            assert_eq!(status.failure, None);
            assert_eq!(cluster.unmet(hung), [RAFT, STORE]);
        }
        assert_eq!([cluster.gauge(leader, ANSWERING), cluster.gauge(other, STORE_MISSING)], [2, 1]);
        let refusal = cluster.status(&[other]).await.failure.expect("it would cost the majority");
        assert!(refusal.ends_with("raft filler, store cannot serve"), "{refusal}");
        assert_eq!(cluster.status(&[hung]).await.failure, None);
        let lines = log.of(id(hung), "disk has completed no write");
        assert!(lines.len() == 2 && lines.concat().contains("raft.redb"), "{lines:?}");

        cluster.is_whole_within(secs(6)).await;
        world.run_for(secs(2)).await;
        assert_eq!([cluster.gauge(leader, ANSWERING), cluster.gauge(other, STORE_MISSING)], [3, 0]);
    });
}

/// The alert `ChinwagMajorityLost` uses the highest count of answering voters that a leader or a
/// ready node reports. If the leader's disk keeps working, the alert also depends on the
/// leader's count of the store's voters.
#[test]
#[ignore = "slow"]
fn status_fails_and_the_gauges_show_no_majority_while_most_disks_hang() {
    let cases = [case("all disks hang", [0], 0), case("the disk of the leader works", [1], 1)];
    check_cases(0..2, &cases, |world, working| async move {
        let cluster = Cluster::busy(&world).await;
        let hosts @ [leader, ..] = cluster.by_role().await;
        for &host in hosts.iter().skip(usize::from(working == 1)) {
            world.now_goes_wrong().lasting(secs(16)).disk(host, HANGS);
        }
        world.run_for(secs(15)).await;
        let failure = cluster.status(&[]).await.failure;
        assert_eq!(failure.as_deref(), Some("raft filler, store cannot serve"));
        let raft = ["chinwag_raft_group_leading", ANSWERING].map(|it| cluster.gauge(leader, it));
        assert_eq!(raft, [1, working]);
        assert_eq!(hosts.map(|host| cluster.gauge(host, STORE_MISSING)), [3 - working; 3]);
        cluster.is_whole_within(secs(10)).await;
    });
}

#[test]
#[ignore = "slow"]
fn a_follower_that_large_packets_do_not_reach_is_missing() {
    check(0..1, |world| async move {
        let cluster = Cluster::start(&world, 3, Settings::default()).await;
        let [leader, late, other] = cluster.by_role().await;
        world.now_goes_wrong().kill(late);
        for _ in 0..50 {
            cluster.voter(leader).raft.write(0).await.expect("two of three");
        }
        world.now_goes_wrong().lasting(secs(40)).lose_packets_over(late, 1_400);
        world.start(late).await;
        world.run_for(secs(15)).await;
        // The connection is replaced again and again, and each new one carries a few heartbeats.
        let until = world.now() + secs(18);
        while world.now() < until {
            let status = cluster.status(&[other]).await;
            assert_eq!(status.missing(RAFT), [id(late), id(other)].into());
            assert!(status.failure.is_some() && cluster.gauge(leader, ANSWERING) == 2);
            world.run_for(millis(500)).await;
        }
        cluster.is_whole_within(secs(30)).await;
    });
}

#[test]
#[ignore = "slow"]
fn a_follower_that_is_cut_off_from_the_leader_stays_unready_and_missing() {
    check(0..1, |world| async move {
        let cluster = Cluster::busy(&world).await;
        let [leader, cut, other] = cluster.by_role().await;
        world.now_goes_wrong().lasting(secs(20)).partition([leader], [cut]);
        world.run_for(secs(3)).await;
        for _ in 0..150 {
            assert!(cluster.unmet(cut).contains(&RAFT.into()));
            world.run_for(millis(100)).await;
        }
        let status = cluster.status(&[other]).await;
        assert!(status.failure.is_some() && status.missing(RAFT).contains(&id(cut)));
        cluster.is_whole_within(secs(20)).await;
    });
}

#[test]
#[ignore = "slow"]
fn the_leader_may_not_stop_while_its_followers_cannot_reach_each_other() {
    check(0..1, |world| async move {
        let cluster = Cluster::busy(&world).await;
        let [leader, one, other] = cluster.by_role().await;
        world.now_goes_wrong().partition([one], [other]);
        world.run_for(secs(1)).await;
        let refusal = cluster.status(&[leader]).await.failure.expect("no two could talk");
        assert!(refusal.ends_with("leases, raft filler, store cannot serve"), "{refusal}");
        assert_eq!(cluster.status(&[one]).await.failure, None);
    });
}

#[test]
#[ignore = "slow"]
fn no_voter_is_missing_after_idleness_or_with_slow_syncs() {
    check(0..1, |world| async move {
        let log = Log::warnings();
        let cluster = Cluster::start(&world, 3, Settings::default().snapshot_every(10)).await;
        let [leader, slow, _] = cluster.by_role().await;
        world.now_goes_wrong().disk(slow, DiskFault::SlowSyncs(millis(1_500)));
        world.run_for(secs(7)).await;
        log.take("");
        cluster.start_writes();
        assert_none_missing(&cluster, secs(20), None).await;
        cluster.voter(slow).documents.put("a", "1", Consistency::Quorum).await.expect("it works");
        assert_eq!(cluster.gauge(leader, ANSWERING), 3);
        let lines = log.take("");
        assert_matches!(&lines[..], [line] if line.contains("election_timeout"), "{lines:?}");
    });
}

#[test]
#[ignore = "slow"]
fn no_working_voter_is_missing_in_a_rollout_or_after_an_election() {
    check(0..1, |world| async move {
        let log = Log::warnings();
        let cluster = Cluster::busy(&world).await;
        for host in 0..3 {
            world.now_goes_wrong().leave(host);
            world.run_for(millis(500)).await;
            assert_none_missing(&cluster, secs(7), Some(host)).await;
            let node = world.start(host).await;
            world.run_for(millis(100)).await;
            node.ready(secs(20)).await.expect("it catches up");
            world.run_for(millis(300)).await;
            assert_none_missing(&cluster, secs(1), None).await;
        }
        assert_eq!(log.take("chinwag::raft"), [""; 0]);

        let [leader, ..] = cluster.by_role().await;
        world.now_goes_wrong().lasting(secs(3)).pause(leader);
        world.run_for(secs(4)).await;
        assert_ne!(cluster.by_role().await[0], leader);
        assert_none_missing(&cluster, secs(7), None).await;
    });
}

#[test]
#[ignore = "slow"]
fn a_follower_that_receives_a_large_snapshot_is_not_missing() {
    check(0..1, |world| async move {
        let cluster = Cluster::start(&world, 3, Settings::default().snapshot_every(5)).await;
        let [leader, late, _] = cluster.by_role().await;
        world.now_goes_wrong().kill(late);
        // Small snapshots let the leader purge the entries that the follower lacks.
        for len in [0; 20].into_iter().chain([8_000_000]).chain([0; 5]) {
            cluster.voter(leader).raft.write(len).await.expect("two of three");
            world.run_for(millis(50)).await;
        }
        let quality = Quality { bandwidth: Some(700_000), ..Quality::default() };
        world.now_goes_wrong().fault(Fault::Link { from: vec![leader], to: vec![late], quality });
        world.start(late).await;
        world.run_for(secs(4)).await;
        assert_none_missing(&cluster, secs(6), None).await;
        assert!(cluster.status(&[]).await.part(RAFT).lag > Some(20), "it still receives");
        assert_none_missing(&cluster, secs(3), None).await;
        cluster.is_whole_within(secs(10)).await;
    });
}
