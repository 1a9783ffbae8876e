//! Rare cases in which a group relies on openraft, and which each new version of it must pass.
//! `calls` covers a snapshot that ends inside the log, and `shards::leaders` covers a leadership
//! transfer whose target dies. The workspace's `Cargo.toml` lists more beside openraft's version.

use chinwag::server::{CallInfo, Role};
use chinwag_openraft::bridge::Machine;
use chinwag_openraft::{RedbLog, Replicated, Settings};
use chinwag_sim::fault::{DiskFault, Fault, Quality};
use chinwag_sim::{World, check, millis, secs};
use openraft::RaftLogReader;
use openraft::storage::{RaftLogStorage, RaftStateMachine};
use openraft::type_config::alias::VoteOf;

use crate::bare::Types;
use crate::founding::nodes;
use crate::group::{FILE, Group, Refuse, drop_entries};
use crate::machine::{Map, put};

async fn start(world: &World, host: u32, voter_count: u64, settings: Settings) -> Replicated<Map> {
    let node = world.node(host).expect("it runs");
    let log = RedbLog::open_simulated(&world.disk(host), FILE).expect("it opens");
    let started = Replicated::start_with(&node, 1..=voter_count, log, Map::default(), settings);
    started.await.expect("it starts")
}

/// A replica that restarts forgets the lease, so a read that relied on it could be stale.
#[test]
fn a_leader_that_is_cut_off_answers_no_read_by_its_lease() {
    check(0..1, |world| async move {
        let (group, [leader, one, other]) = Group::formed(&world).await;
        group.on(leader).write(put("a", "1")).await.expect("written");
        world.now_goes_wrong().partition([leader], [one, other]);
        world.run_for(millis(1)).await;
        group.on(leader).timeout(millis(300)).read("a".into()).await.expect_err("no majority");
    });
}

/// Only host 1 knows that host 0 was elected. Its refusal of each pre-vote arrives before the other
/// hosts' grants.
#[test]
#[ignore = "slow"]
fn one_quick_refusal_does_not_cancel_a_pre_vote() {
    check(0..1, |world| async move {
        nodes(&world, 5).await;
        (2..5).for_each(|host| drop_entries(&world, 0, host));
        let refuse = Refuse(|call: &CallInfo| call.method().ends_with("vote"));
        world.node(1).expect("it runs").add_interceptor(Role::Outbound, refuse);
        let mut replicas = Vec::new();
        for host in 0..5 {
            replicas.push(start(&world, host, 5, Settings::default()).await);
        }
        world.run_for(millis(500)).await;
        world.now_goes_wrong().kill(0);
        let quality = Quality { delay: millis(20), ..Quality::default() };
        let slow = Fault::Link { from: vec![2, 3, 4], to: vec![2, 3, 4], quality };
        world.now_goes_wrong().fault(slow);
        replicas[2].write(put("a", "1")).await.expect("three of five elect a leader");
    });
}

/// openraft waits for its vote to be saved. The election timeout is short, so that a periodic timer
/// would meanwhile fill its queue of 65,536 slots.
#[test]
#[ignore = "slow"]
fn a_replica_works_again_after_its_disk_has_hung_for_very_long() {
    check(0..1, |world| async move {
        nodes(&world, 2).await;
        let settings = Settings::default().election_timeout(millis(30));
        let replicas = [start(&world, 0, 2, settings).await, start(&world, 1, 2, settings).await];
        let leader = crate::group::host(replicas[0].report().await.expect("a leader").leader);
        world.run_for(millis(100)).await;
        let hangs = DiskFault::SlowSyncs(std::time::Duration::MAX);
        world.now_goes_wrong().lasting(secs(75)).disk(1 - leader, hangs);
        world.run_for(millis(1)).await;
        replicas[leader as usize].stop().await;
        world.run_for(secs(75)).await;
        start(&world, leader, 2, settings).await.write(put("a", "1")).await.expect("both work");
    });
}

/// Starts a group of one on host 0, writes `a`, and replaces its file by a recovered one.
async fn recover(world: &World) -> RedbLog {
    nodes(world, 1).await;
    let replica = start(world, 0, 1, Settings::default()).await;
    replica.write(put("a", "1")).await.expect("written");
    replica.stop().await;

    let disk = world.disk(0);
    let recovered = Replicated::recover_simulated(&disk, FILE, "new", 1, Map::default(), 7);
    recovered.await.expect("recovered");
    disk.rename("new", FILE).expect("renamed");
    RedbLog::open_simulated(&disk, FILE).expect("it opens")
}

async fn saved_vote(log: &mut RedbLog) -> VoteOf<Types> {
    RaftLogReader::<Types>::read_vote(log).await.expect("read").expect("it has voted")
}

/// Versions after 0.10.2 refuse a snapshot whose leader has not won the saved vote or an earlier
/// term's.
#[test]
fn the_vote_of_a_recovered_log_covers_its_snapshot() {
    check(0..1, |world| async move {
        let mut log = recover(&world).await;
        let snapshot = Machine::new(Map::default(), log.clone()).get_current_snapshot().await;
        let last = snapshot.expect("read").expect("it has one").meta.last_log_id;

        let vote = saved_vote(&mut log).await;
        assert_eq!(Some(vote.leader_id), last.map(|last| last.leader_id));
        assert!(vote.committed, "{vote}");
    });
}

/// Release 0.2.0 has saved such a vote in a recovered log, and each replica passes its vote to
/// openraft in that form.
#[test]
fn a_start_takes_an_undecided_vote_for_the_leader_of_its_snapshot() {
    check(0..1, |world| async move {
        let mut log = recover(&world).await;
        let undecided = VoteOf::<Types> { committed: false, ..saved_vote(&mut log).await };
        RaftLogStorage::<Types>::save_vote(&mut log, &undecided).await.expect("saved");
        log.close().await.expect("closed");

        world.restart(0).await;
        let replica = start(&world, 0, 1, Settings::default()).await;
        assert_eq!(replica.read("a".into()).await.expect("read").as_deref(), Some("1"));
    });
}
