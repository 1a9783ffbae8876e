//! A group that exists is not founded again, and two groups of one name never mix.
//! That holds even for replicas that have `may_found(true)` at every start.

use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use chinwag::server::{CallInfo, Role};
use chinwag::{Node, NodeId};
use chinwag_openraft::{RedbLog, ReplicaError, Replicated, Settings};
use chinwag_sim::fault::DiskFault;
use chinwag_sim::{World, check, millis, secs};
use chinwag_tests::cases::{case, check_cases, combine, in_turn};

use crate::group::{FILE, Group, Refuse, VOTERS, load_slowly, restart_empty};
use crate::machine::{Map, put};

/// Starts `count` nodes without replicas, so that a test can give each replica its own voters.
pub(crate) async fn nodes(world: &World, count: usize) {
    world.cluster(count, |_: &Node| Ok::<(), String>(())).await;
}

fn open(world: &World, host: u32) -> RedbLog {
    RedbLog::open_simulated(&world.disk(host), FILE).expect("it opens")
}

async fn start(world: &World, host: u32, log: RedbLog, voters: &[u64]) -> (Replicated<Map>, Map) {
    let (node, map) = (world.node(host).expect("it runs"), Map::default());
    let settings = Settings::default().may_found(true).snapshot_every(4);
    let voters = voters.iter().copied().map(NodeId::new);
    let started = Replicated::start_with(&node, voters, log, map.clone(), settings).await;
    (started.expect("it starts"), map)
}

/// Starts a replica that needs 4 s to read its snapshot.
async fn start_slowly(world: &World, host: u32, voters: &[u64]) -> (Replicated<Map>, Map) {
    let (log, began) = (open(world, host), world.now());
    load_slowly(world, host, secs(4)).await;
    let started = start(world, host, log, voters).await;
    assert!(world.now() - began > secs(3), "it has loaded quickly");
    started
}

/// Starts a group whose replicas may found it at every start.
async fn always_founding(world: &World) -> Group {
    let group = Group::start(world, 3, Settings::default().may_found(true)).await;
    group.hosts().await;
    group
}

async fn write_keys(handle: &Replicated<Map>, value: &str) {
    for key in 0..5 {
        handle.write(put(&key.to_string(), value)).await.expect("written");
    }
}

#[test]
#[ignore = "slow"]
fn an_emptied_replica_founds_no_group_with_one_that_is_loading() {
    check(0..1, |world| async move {
        nodes(&world, 3).await;
        let mut replicas = Vec::new();
        for host in 0..3 {
            replicas.push(start(&world, host, open(&world, host), &VOTERS).await.0);
        }
        write_keys(&replicas[0], "on all").await;
        world.run_for(secs(1)).await;
        replicas[2].stop().await;
        replicas[0].write(put("a", "on 1 and 2")).await.expect("two of three");
        replicas[1].stop().await;
        replicas[0].stop().await;

        let (emptied, _) = start(&world, 1, RedbLog::in_memory(), &VOTERS).await;
        start_slowly(&world, 2, &VOTERS).await;
        let refused = emptied.read("a".into()).await.expect_err("they would miss the write");
        assert!(refused.message.contains("since its own is empty; 1 did"), "{refused}");
        start(&world, 0, open(&world, 0), &VOTERS).await;
        assert_eq!(emptied.read("a".into()).await.expect("read").as_deref(), Some("on 1 and 2"));
    });
}

#[test]
#[ignore = "slow"]
fn two_emptied_voters_found_no_group_while_the_third_is_late() {
    check(0..1, |world| async move {
        let group = always_founding(&world).await;
        group.on(0).write(put("a", "900")).await.expect("written");
        group.on(0).write(put("b", "saves the commit of the first")).await.expect("written");
        world.run_for(secs(1)).await;
        world.now_goes_wrong().kill(2);
        world.now_goes_wrong().kill(1);
        for host in [0, 1] {
            restart_empty(&world, host).await;
        }
        world.run_for(secs(1)).await;

        let early = group.on(0).timeout(secs(5)).read("a".into()).await.expect_err("no group");
        assert!(early.message.contains("the voters {3} to start"), "{early}");

        world.start(2).await;
        world.run_for(secs(1)).await;
        group.on(0).timeout(secs(3)).read("a".into()).await.expect_err("most files are lost");
        assert_eq!(group.on(2).read_stale("a".into()).await, Ok(Some("900".into())));
    });
}

#[test]
fn a_longer_list_of_voters_founds_no_group_while_the_first_voter_is_late() {
    check(0..1, |world| async move {
        nodes(&world, 3).await;
        let (first, _) = start(&world, 0, open(&world, 0), &[1]).await;
        first.timeout(millis(500)).write(put("a", "900")).await.expect("it is all its voters");
        first.stop().await;

        start(&world, 1, open(&world, 1), &VOTERS).await;
        let (added, _) = start(&world, 2, open(&world, 2), &VOTERS).await;
        added.timeout(secs(5)).read("a".into()).await.expect_err("no group");

        start(&world, 0, open(&world, 0), &VOTERS).await;
        added.set_voters(VOTERS).await.expect("changed");
        assert_eq!(added.read("a".into()).await, Ok(Some("900".into())));
    });
}

/// The founders write entry 0, but elect no leader before they stop. Two then lose their files.
#[test]
#[ignore = "slow"]
fn a_log_with_only_the_first_entry_counts_as_empty() {
    check(0..1, |world| async move {
        nodes(&world, 3).await;
        let may_vote = Arc::new(AtomicBool::new(false));
        let mut replicas = Vec::new();
        for host in 0..3 {
            allow_votes(&world, host, &may_vote, |_| true);
            replicas.push(start(&world, host, open(&world, host), &VOTERS).await.0);
        }
        world.run_for(secs(1)).await;
        for replica in replicas {
            replica.stop().await;
        }
        may_vote.store(true, SeqCst);

        let (kept, _) = start(&world, 0, open(&world, 0), &VOTERS).await;
        start(&world, 1, RedbLog::in_memory(), &VOTERS).await;
        kept.timeout(secs(4)).write(put("a", "1")).await.expect_err("the third may have a log");
        start(&world, 2, RedbLog::in_memory(), &VOTERS).await;
        kept.write(put("a", "1")).await.expect("all are empty");
    });
}

/// The seeds differ in which of the two groups has the higher terms.
#[test]
#[ignore = "slow"]
fn a_replica_that_meets_a_second_group_ends_and_keeps_its_file() {
    check(0..4, |world| async move {
        let group = always_founding(&world).await;
        group.on(0).write(put("a", "first")).await.expect("written");
        world.run_for(secs(1)).await;
        (0..3).for_each(|host| world.now_goes_wrong().kill(host));
        world.run_for(millis(10)).await;
        let first_file = world.disk(2).read(FILE).expect("read");
        for host in 0..3 {
            world.disk(host).remove_file(FILE).expect("it was there");
            world.start(host).await;
        }
        world.run_for(millis(100)).await;
        write_keys(&group.on(0), "second").await;

        world.now_goes_wrong().kill(2);
        world.run_for(millis(10)).await;
        world.disk(2).write(FILE, first_file).expect("written");
        world.start(2).await;
        world.run_for(millis(100)).await;
        let end = group.on(2).stopped().await;
        assert_matches!(end, ReplicaError::OtherGroup { leader: 1 | 2, .. }, "{end}");
        assert_eq!(group.map(2).get("0"), None);
        assert_eq!(group.on(0).read("a".into()).await.expect("the second goes on"), None);

        let mut log = open(&world, 2);
        let entries =
            openraft::RaftLogReader::<crate::bare::Types>::try_get_log_entries(&mut log, ..);
        assert_eq!(entries.await.expect("read").len(), 3, "the voters, a blank and the write");
    });
}

#[test]
fn a_group_grows_from_one_voter_while_that_voter_loads_its_log() {
    check(0..1, |world| async move {
        nodes(&world, 3).await;
        let (first, _) = start(&world, 0, open(&world, 0), &[1]).await;
        write_keys(&first, "kept").await;
        world.run_for(secs(1)).await;
        first.stop().await;
        let own = world.clone();
        let loading = async move { start_slowly(&own, 0, &[1]).await };
        let loading = world.node(0).expect("it runs").runtime().spawn(loading);
        world.run_for(millis(100)).await;
        start(&world, 1, open(&world, 1), &VOTERS).await;
        let (added, map) = start(&world, 2, open(&world, 2), &VOTERS).await;
        loading.await.expect("it has started");
        added.set_voters(VOTERS).await.expect("changed");
        world.run_for(secs(1)).await;
        assert_eq!(map.get("0").as_deref(), Some("kept"));
    });
}

/// A round of probes asks eight random members, so it often misses the group's only replica.
#[test]
#[ignore = "slow"]
fn a_new_trio_finds_the_group_among_many_nodes() {
    check(0..1, |world| async move {
        nodes(&world, 40).await;
        let (first, _) = start(&world, 0, RedbLog::in_memory(), &[1]).await;
        first.write(put("a", "kept")).await.expect("written");
        let mut trio = Vec::new();
        for host in [10, 11, 12] {
            trio.push(start(&world, host, RedbLog::in_memory(), &[11, 12, 13]).await);
        }
        world.run_for(millis(200)).await;
        first.set_voters([11, 12, 13]).await.expect("they have joined");
        assert_eq!(trio[0].0.read("a".into()).await.expect("read").as_deref(), Some("kept"));
    });
}

#[test]
fn a_silent_member_delays_the_founding_by_two_seconds() {
    check(0..1, |world| async move {
        nodes(&world, 2).await;
        world.now_goes_wrong().pause(1);
        world.run_for(millis(1)).await;
        let (began, (alone, _)) = (world.now(), start(&world, 0, open(&world, 0), &[1]).await);
        alone.write(put("a", "1")).await.expect("written");
        let time = world.now() - began;
        assert!((secs(2)..secs(3)).contains(&time), "{time:?}");
    });
}

/// Five replicas start without their files, and found the group again. Two get their files back,
/// and one that lacks a write is elected. The group keeps its id, so the other can detect the
/// diverged history only by its committed entry.
#[test]
#[ignore = "slow"]
fn a_replica_ends_rather_than_give_up_a_committed_entry() {
    check(0..1, |world| async move {
        const FIVE: [u64; 5] = [1, 2, 3, 4, 5];
        nodes(&world, 5).await;
        let mut replicas = Vec::new();
        for host in 0..5 {
            replicas.push(start(&world, host, open(&world, host), &FIVE).await.0);
        }
        replicas[0].write(put("a", "on all")).await.expect("written");
        world.run_for(secs(1)).await;
        replicas[4].stop().await;
        replicas[0].write(put("a", "not on 5")).await.expect("four of five");
        world.run_for(secs(1)).await;
        for replica in replicas.iter().rev() {
            replica.stop().await;
        }
        let may_vote = Arc::new(AtomicBool::new(false));
        let mut emptied = Vec::new();
        for host in 0..5 {
            allow_votes(&world, host, &may_vote, |candidate| candidate == 5);
            emptied.push(start(&world, host, RedbLog::in_memory(), &FIVE).await.0);
        }
        world.run_for(secs(3)).await;
        emptied[3].stop().await;
        emptied[4].stop().await;
        may_vote.store(true, SeqCst);
        let (stale, _) = start(&world, 4, open(&world, 4), &FIVE).await;
        let stale = stale.timeout(secs(30));
        assert_eq!(stale.write(put("a", "new")).await.expect("written").as_deref(), Some("on all"));

        let (holder, map) = start(&world, 3, open(&world, 3), &FIVE).await;
        let end = holder.stopped().await;
        assert_matches!(end, ReplicaError::OtherGroup { leader: 5, .. }, "{end}");
        assert_eq!(map.get("a").as_deref(), Some("not on 5"));
    });
}

/// Lets `host` vote only while `may_vote` is set, and only for the candidates that `is_allowed`.
fn allow_votes(world: &World, host: u32, may_vote: &Arc<AtomicBool>, is_allowed: fn(u64) -> bool) {
    let may_vote = may_vote.clone();
    let refuse = Refuse(move |call: &CallInfo| {
        let is_allowed = may_vote.load(SeqCst) && is_allowed(call.peer().get());
        call.method().ends_with("vote") && !is_allowed
    });
    world.node(host).expect("it runs").add_interceptor(Role::Inbound, refuse);
}

async fn assert_refused(handle: &Replicated<Map>) {
    for result in [handle.write(put("a", "stray")).await, handle.read("a".into()).await] {
        let refused = result.expect_err("it is another group");
        let advises = ["shard", "may_found(false)"].iter().all(|it| refused.message.contains(it));
        assert!(advises && !refused.may_have_run(), "{refused}");
    }
}

#[test]
fn a_replica_that_meant_to_found_its_own_group_uses_no_other_until_it_votes_there() {
    check(0..1, |world| async move {
        nodes(&world, 2).await;
        let (first, _) = start(&world, 0, open(&world, 0), &[1]).await;
        first.write(put("a", "1")).await.expect("written");
        let second = async || start(&world, 1, open(&world, 1), &[2]).await.0;
        for _restart in 0..2 {
            let second = second().await;
            assert_refused(&second).await;
            assert_eq!(second.report().await.expect("a report").leader, 1);
            second.stop().await;
            assert_refused(&second).await;
        }

        let added = second().await;
        added.set_voters([1, 2]).await.expect("changed");
        assert_eq!(added.write(put("a", "2")).await.expect("written").as_deref(), Some("1"));
        added.set_voters([1]).await.expect("changed");
        added.stop().await;
        second().await.write(put("a", "3")).await.expect("it has been a voter");
    });
}

/// Depending on the delay, the second replica founds a group too, or finds the first.
#[test]
#[ignore = "slow"]
fn replicas_that_start_together_and_name_only_themselves_share_no_write() {
    #[derive(Clone, Copy)]
    struct Setup {
        disk_time: Duration,
        head_start: Duration,
    }

    let disks = in_turn("disk", [0, 10, 20].map(millis));
    let starts = [
        case("no head start", 0..3, millis(0)),
        case("1 ms ahead", 3..6, millis(1)),
        case("2 ms ahead", 6..9, millis(2)),
        case("3 ms ahead", 9..12, millis(3)),
    ];
    let cases = combine(&disks, &starts, |disk_time, head_start| Setup { disk_time, head_start });

    check_cases(0..12, &cases, |world, Setup { disk_time, head_start }| async move {
        nodes(&world, 2).await;
        world.now_goes_wrong().disk(1, DiskFault::Slow(disk_time));
        let (second, _) = start(&world, 1, open(&world, 1), &[2]).await;
        world.run_for(head_start).await;
        let (first, _) = start(&world, 0, open(&world, 0), &[1]).await;
        let written = [second.write(put("a", "2")).await, first.write(put("a", "1")).await];
        assert!(written.iter().any(Result::is_ok), "{written:?}");
        assert!(written.iter().flatten().all(Option::is_none), "{written:?}");
    });
}

/// The seeds differ in which of the two groups has the lower id.
#[test]
#[ignore = "slow"]
fn an_emptied_voter_keeps_to_its_own_of_two_groups() {
    check(0..4, |world| async move {
        nodes(&world, 4).await;
        let is_hidden = Arc::new(AtomicBool::new(true));
        let hides = is_hidden.clone();
        let refuse = Refuse(move |_: &CallInfo| hides.load(SeqCst));
        world.node(0).expect("it runs").add_interceptor(Role::Inbound, refuse);
        start(&world, 0, RedbLog::in_memory(), &[1]).await;
        let member = async |host| start(&world, host, RedbLog::in_memory(), &[2, 3, 4]).await.0;
        let founders = [member(1).await, member(2).await];
        let emptied = member(3).await;
        founders[0].write(put("a", "own")).await.expect("written");
        emptied.stop().await;
        is_hidden.store(false, SeqCst);

        let late = member(3).await.timeout(secs(3));
        world.run_for(secs(1)).await;
        assert_eq!(late.read_stale("a".into()).await.expect("read").as_deref(), Some("own"));
        for founder in founders {
            founder.stop().await;
        }
        late.write(put("a", "stray")).await.expect_err("its own group has no majority");
    });
}

#[test]
fn calls_that_need_a_group_are_admitted_while_it_is_founded() {
    check(0..1, |world| async move {
        nodes(&world, 2).await;
        start(&world, 0, open(&world, 0), &[1, 2]).await;

        let node = world.node(0).expect("it runs");
        assert!(!node.readiness().is_ready());
        assert_eq!(node.check_need("raft map"), Ok(()));
    });
}
