//! Replicas that leave or are forgotten, and the acknowledged writes that must outlast them
//! (PROTOCOL.md §6.8.4 to §6.8.7).

use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use chinwag::Consistency::{self, All, EachQuorum, LocalQuorum, Quorum};
use chinwag::{Bytes, Node, NodeId};
use chinwag_sim::fault::{Fault, Quality};
use chinwag_sim::{World, check, millis, secs};
use chinwag_store::ReplicaState::{Left, Removed};
use chinwag_store::{ForgetError, StoreExtension, WriteError};
use chinwag_tests::cases::{Case, case, check_cases};
use chinwag_tests::failing::{DiskFault, failing};
use chinwag_tests::wait::holds_by;
use futures_lite::future::{or, zip};

use crate::cluster::{Disks, Stores, id, open_disk};
use crate::deployment::{Deployment, End, Shape};

pub(crate) const MINUTE: Duration = secs(60);

/// The first three hosts are in one data centre.
pub(crate) fn two_sites(host: u32) -> &'static str {
    if host < 3 { "near" } else { "far" }
}

/// Sets a long exchange interval, which makes hours cheaper to simulate.
pub(crate) fn seldom_comparing(extension: StoreExtension) -> StoreExtension {
    extension.exchange_interval(MINUTE)
}

/// Writes the keys below `count`, with 1,000 bytes each.
pub(crate) async fn write(deployment: &Deployment, host: u32, count: u64, level: Consistency) {
    for keys in Vec::from_iter(0..count).chunks(500) {
        let documents = keys.iter().map(|key| (*key, Bytes::from(vec![7; 1_000])));
        deployment.keyspace(host).put_many(documents, level).await.expect("enough are live");
    }
}

/// Returns how many of the keys below `count` a read finds.
pub(crate) async fn found(
    deployment: &Deployment,
    host: u32,
    count: u64,
    level: Consistency,
) -> usize {
    let mut found = 0;
    for keys in Vec::from_iter(0..count).chunks(500) {
        let values = deployment.keyspace(host).get_many(keys.iter().copied(), level).await;
        found += values.expect("enough are live").iter().flatten().count();
    }
    found
}

/// Returns a link that carries `bandwidth` bytes a second.
pub(crate) fn narrow(from: &[u32], to: &[u32], bandwidth: u32) -> Fault {
    let quality = Quality { bandwidth: Some(bandwidth), ..Quality::default() };
    Fault::Link { from: from.to_vec(), to: to.to_vec(), quality }
}

/// Has the replica on `host` leave, and waits until `witness` has seen that.
pub(crate) async fn leave(deployment: &Deployment, host: u32, witness: u32) -> NodeId {
    let leaver = id(host as usize);
    deployment.down([host], End::Leave).await;
    let is_seen = || !deployment.store(witness).replicas().contains(&leaver);
    deployment.until(MINUTE, "the leave is seen", is_seen).await;
    leaver
}

pub(crate) async fn wait(world: &World, minutes: u32) {
    for _ in 0..minutes {
        world.run_for(MINUTE).await;
    }
}

/// Starts four replicas, of which one leaves. Host 0 then misses 3,000 writes, and restarts behind
/// a link over which it needs a minute to catch up.
async fn three_with_one_behind(world: &World) -> Deployment {
    let deployment = Deployment::start(world, Shape::new(4, 4)).await;
    leave(&deployment, 3, 0).await;
    deployment.down([0], End::Crash).await;
    write(&deployment, 2, 3_000, Quorum).await;
    world.now_goes_wrong().fault(narrow(&[1, 2], &[0], 50_000));
    deployment.up([0]).await;
    let is_seen = || deployment.running(0).is_some_and(|store| store.replicas().len() == 2);
    deployment.until(MINUTE, "it sees the others", is_seen).await;
    deployment
}

/// Returns the cases for the host that runs the first `forget`.
fn first_survivors() -> [Case<u32>; 2] {
    [case("the lagging host forgets", [0], 0), case("the other host forgets", [1], 1)]
}

#[test]
#[ignore = "slow"]
fn shrinking_to_one_by_leave_and_forget_loses_no_write() {
    check_cases(0..2, &first_survivors(), |world, first_survivor| async move {
        let deployment = three_with_one_behind(&world).await;
        for (host, survivor) in [(2, first_survivor), (1, 0)] {
            let leaver = leave(&deployment, host, survivor).await;
            deployment.store(survivor).forget(leaver).await.expect("it has left");
        }
        assert_eq!(found(&deployment, 0, 3_000, Quorum).await, 3_000);
    });
}

/// The survivor has completed an exchange with both other replicas, but only before the writes.
#[test]
#[ignore = "slow"]
fn forget_waits_for_a_survivor_that_is_behind_without_a_restart() {
    check_cases(0..2, &first_survivors(), |world, first_survivor| async move {
        let deployment = Deployment::start(&world, Shape::new(3, 3)).await;
        wait(&world, 1).await;
        world.now_goes_wrong().fault(narrow(&[1, 2], &[0], 250_000));
        write(&deployment, 2, 10_000, Quorum).await;
        assert!(deployment.held(0) < 1_000, "there is no backlog");
        for (host, survivor) in [(2, first_survivor), (1, 0)] {
            let leaver = leave(&deployment, host, survivor).await;
            deployment.store(survivor).forget(leaver).await.expect("it has left");
        }
        assert_eq!(found(&deployment, 0, 10_000, Quorum).await, 10_000);
    });
}

#[test]
#[ignore = "slow"]
fn forget_fails_if_the_majority_ends_before_the_removal() {
    check(0..1, |world| async move {
        let deployment = three_with_one_behind(&world).await;
        let (leaver, store) = (leave(&deployment, 2, 0).await, deployment.store(0));
        let crash = async {
            world.run_for(secs(10)).await;
            deployment.down([1], End::Crash).await;
        };
        let forget_removed = async {
            world.run_for(secs(1)).await;
            store.forget(id(3)).await.expect("it is no voter");
        };
        let (result, _) = zip(store.forget(leaver), zip(crash, forget_removed)).await;
        assert_matches!(result, Err(ForgetError::Interrupted(_)));
        deployment.up([1]).await;
        let is_removed = || deployment.state(0, 2) == Some(Removed);
        deployment.until(5 * MINUTE, "the removal goes on", is_removed).await;
    });
}

#[test]
#[ignore = "slow"]
fn forget_fails_if_the_replica_returns_before_the_removal() {
    check(0..1, |world| async move {
        let deployment = three_with_one_behind(&world).await;
        let (leaver, store) = (leave(&deployment, 2, 0).await, deployment.store(0));
        let restart = async {
            world.run_for(secs(5)).await;
            deployment.up([2]).await;
        };
        let (result, ()) = zip(store.forget(leaver), restart).await;
        assert_matches!(result, Err(ForgetError::Live(_)));
        wait(&world, 3).await;
        deployment.ready(0..3).await;
        assert_eq!(found(&deployment, 0, 3_000, All).await, 3_000);
    });
}

#[test]
#[ignore = "slow"]
fn a_removal_goes_on_after_forget_is_cancelled() {
    check(0..1, |world| async move {
        let deployment = three_with_one_behind(&world).await;
        let (leaver, store) = (leave(&deployment, 2, 0).await, deployment.store(0));
        let forget = async { panic!("it has returned {:?}", store.forget(leaver).await) };
        or(forget, world.run_for(secs(10))).await;
        let is_removed = || deployment.state(0, 2) == Some(Removed);
        deployment.until(5 * MINUTE, "the removal goes on", is_removed).await;
        assert_eq!(deployment.held(0), 3_000);
    });
}

#[test]
fn a_leaver_repeats_a_hand_over_that_has_failed() {
    check(0..1, |world| async move {
        let (disks, is_full) = (Disks::default(), Arc::new(AtomicBool::new(false)));
        let switch = is_full.clone();
        let open = move |node: &Node| {
            let is_full = if node.id() == id(0) { Arc::default() } else { switch.clone() };
            let fault = move || is_full.load(Relaxed).then_some(DiskFault::Full);
            failing(open_disk(disks.of(node.id()), node), fault)
        };
        let stores = Stores::start(&world, 3, open, |it| it).await;
        let keyspace = |host| stores.at(host).expect("started").keyspace("k").expect("a name");
        world.run_for(secs(2)).await;
        is_full.store(true, Relaxed);
        keyspace(0).put(1, "only here", Consistency::None).await.expect("its own disk works");
        world.now_goes_wrong().leave(0);
        world.run_for(millis(250)).await;
        is_full.store(false, Relaxed);
        world.run_for(secs(5)).await;
        assert!(keyspace(1).get(1, Quorum).await.expect("two of three").is_some());
    });
}

#[test]
#[ignore = "slow"]
fn a_site_that_leaves_with_a_backlog_has_it_an_hour_later() {
    let cases =
        [case("both return at once", [0], false), case("the removed one returns first", [1], true)];
    check_cases(0..2, &cases, |world, is_removed_first| async move {
        let shape = Shape { site: two_sites, configure: seldom_comparing, ..Shape::new(5, 5) };
        let deployment = Deployment::start(&world, shape).await;
        world.now_goes_wrong().lasting(5 * MINUTE).fault(narrow(&[3, 4], &[0, 1, 2], 10_000));
        write(&deployment, 3, 2_000, LocalQuorum).await;
        // Purging this tombstone would make a removed replica drop its older documents.
        deployment.keyspace(0).delete("later", LocalQuorum).await.expect("this site is whole");
        for host in [4, 3] {
            leave(&deployment, host, 0).await;
        }
        assert!(deployment.held(0) < 1_000, "there is no backlog");
        assert_eq!(deployment.state(0, 4), Some(Removed));
        wait(&world, 65).await;
        // The replica that was removed may also return first, and replace the one that was kept.
        if is_removed_first {
            deployment.up([4]).await;
            wait(&world, 5).await;
            assert_eq!(deployment.state(0, 3), Some(Removed));
        }
        deployment.up([3, 4]).await;
        deployment.ready([3, 4]).await;
        assert_eq!(found(&deployment, 4, 2_000, LocalQuorum).await, 2_000);
        wait(&world, 5).await;
        for host in 0..5 {
            let stats = deployment.store(host).stats();
            assert_eq!((stats.documents, stats.tombstones), (2_000, 0), "host {host}");
        }
    });
}

/// The other data centre has all writes. If any voter could accept the hand-over, it would finish
/// before host 3 has caught up.
#[test]
#[ignore = "slow"]
fn a_site_that_shrinks_keeps_its_writes_although_its_last_replica_is_behind() {
    check(0..1, |world| async move {
        let shape = Shape { site: two_sites, ..Shape::new(6, 6) };
        let deployment = Deployment::start(&world, shape).await;
        deployment.down([3], End::Crash).await;
        write(&deployment, 4, 2_000, LocalQuorum).await;
        world.run_for(secs(5)).await;
        world.now_goes_wrong().fault(narrow(&[0, 1, 2, 4, 5], &[3], 200_000));
        deployment.up([3]).await;
        let is_seen = || deployment.store(5).replicas().len() == 5;
        deployment.until(MINUTE, "it is seen", is_seen).await;
        for host in [5, 4] {
            leave(&deployment, host, 3).await;
        }
        let is_alone = || deployment.store(3).missing().is_empty();
        deployment.until(MINUTE, "both are removed", is_alone).await;
        assert_eq!(found(&deployment, 3, 2_000, LocalQuorum).await, 2_000);
    });
}

#[test]
#[ignore = "slow"]
fn each_quorum_fails_while_a_site_is_stopped_by_leaves() {
    for (replicas, at_once) in [(4, 1), (5, 1), (5, 2), (6, 3)] {
        check(0..1, |world| async move {
            let shape = Shape { site: two_sites, ..Shape::new(replicas, replicas) };
            let deployment = Deployment::start(&world, shape).await;
            for hosts in Vec::from_iter(3..replicas).chunks(at_once) {
                deployment.down(hosts.to_vec(), End::Leave).await;
            }
            world.run_for(secs(10)).await;
            let (store, keyspace) = (deployment.store(0), deployment.keyspace(0));
            let refused = keyspace.put(1, "x", EachQuorum).await.expect_err("a site is stopped");
            assert_matches!(refused, WriteError::Select(_), "{refused}");
            keyspace.get(1, EachQuorum).await.expect_err("a site is stopped");
            for level in [LocalQuorum, Quorum, All] {
                keyspace.put(1, "x", level).await.expect("this site is whole");
            }
            let [kept] = store.missing()[..] else { panic!("{}", deployment.describe()) };
            assert_eq!(store.roster()[&kept], Left, "the last voter of a site keeps its vote");
            store.forget(kept).await.expect("it has left");
            keyspace.put(1, "x", EachQuorum).await.expect("the site is abandoned");
        });
    }
}

#[test]
#[ignore = "slow"]
fn a_successor_replaces_the_last_voter_of_its_site() {
    for end in [End::Leave, End::Crash] {
        check(0..1, |world| async move {
            let shape = Shape { site: two_sites, ..Shape::new(4, 5) };
            let deployment = Deployment::start(&world, shape).await;
            deployment.down([3], end).await;
            let is_seen = || (0..3).all(|host| deployment.store(host).missing() == [id(3)]);
            deployment.until(MINUTE, "its end is seen", is_seen).await;
            deployment.up([4]).await;
            let mut result = None;
            let is_written = async || {
                let put = deployment.keyspace(0).put(1, "x", EachQuorum).await;
                result.insert(put).is_ok()
            };
            let is_written = holds_by(&world, world.now() + MINUTE, millis(2), is_written).await;
            assert!(is_written, "no write succeeds: {result:?}{}", deployment.describe());
            let written = result.and_then(Result::ok).expect("it is written");
            assert!(written.replicas.contains(&id(4)), "{written:?}");
            assert_eq!(deployment.state(0, 3), Some(Removed));
        });
    }
}

#[test]
#[ignore = "slow"]
fn a_leave_that_would_end_the_majority_has_a_stopped_site_removed() {
    check(0..2, |world| async move {
        let site = |host: u32| ["a", "a", "a", "b", "c"][host as usize];
        let deployment = Deployment::start(&world, Shape { site, ..Shape::new(5, 5) }).await;
        for host in [4, 3, 2] {
            leave(&deployment, host, 0).await;
            deployment.keyspace(0).put(1, "x", Quorum).await.expect("a majority is live");
        }
        let states = [2, 3, 4].map(|host| deployment.state(0, host));
        assert_eq!(states, [Removed, Removed, Left].map(Some));
    });
}

/// With `replicas_at_least(3)`, a leave gains nothing by removing the replica that was stopped.
#[test]
#[ignore = "slow"]
fn two_of_three_are_a_quorum_after_one_was_stopped_for_an_hour() {
    let at_least_three = |extension| seldom_comparing(extension).replicas_at_least(3);
    let cases: [(End, fn(_) -> _); 2] =
        [(End::Crash, seldom_comparing), (End::Leave, at_least_three)];
    for (end, configure) in cases {
        check(0..1, |world| async move {
            let shape = Shape { configure, ..Shape::new(3, 3) };
            let deployment = Deployment::start(&world, shape).await;
            leave(&deployment, 2, 0).await;
            write(&deployment, 0, 10, Quorum).await;
            wait(&world, 61).await;
            for host in [1, 0] {
                deployment.down([host], end).await;
            }
            deployment.up([1, 2]).await;
            deployment.ready([1, 2]).await;
            assert_eq!(found(&deployment, 2, 10, Quorum).await, 10);
            write(&deployment, 2, 10, Quorum).await;
        });
    }
}

#[test]
#[ignore = "slow"]
fn leaves_an_hour_apart_shrink_three_replicas_to_one() {
    check(0..1, |world| async move {
        let shape = Shape { configure: seldom_comparing, ..Shape::new(3, 3) };
        let deployment = Deployment::start(&world, shape).await;
        leave(&deployment, 2, 0).await;
        write(&deployment, 1, 10, Quorum).await;
        wait(&world, 61).await;
        leave(&deployment, 1, 0).await;
        assert_eq!(found(&deployment, 0, 10, Quorum).await, 10);
    });
}

#[test]
#[ignore = "slow"]
fn new_ids_on_old_disks_work_once_any_replica_has_forgotten_the_old_ids() {
    for (count, survivors) in [(3, 3..4), (3, 4..5), (3, 5..6), (3, 3..6), (1, 1..2)] {
        check(0..1, |world| {
            let survivors = survivors.clone();
            async move {
                let deployment = Deployment::start(&world, Shape::new(count, 2 * count)).await;
                write(&deployment, 0, 10, Quorum).await;
                deployment.down(0..count, End::Crash).await;
                (0..count).for_each(|host| deployment.move_disk(host, count + host));
                deployment.up(count..2 * count).await;
                world.run_for(secs(10)).await;
                // The case with three survivors imitates `chinwag store forget`, which asks all
                // replicas.
                for old in 0..count {
                    for survivor in survivors.clone() {
                        deployment.store(survivor).forget(id(old as usize)).await.expect("absent");
                    }
                }
                deployment.ready(count..2 * count).await;
                for host in count..2 * count {
                    assert_eq!(found(&deployment, host, 10, Quorum).await, 10);
                    assert_eq!(deployment.store(host).missing(), []);
                }
            }
        });
    }
}

/// The restart costs the stopped data centre its last vote, so that `Quorum` goes on.
#[test]
#[ignore = "slow"]
fn each_quorum_fails_for_a_stopped_site_although_another_voter_restarts() {
    let cases = [case("the site returns", [0], false), case("the site is given up", [1], true)];
    check_cases(0..2, &cases, |world, is_given_up| async move {
        let site = |host: u32| ["a", "a", "b", "b", "c"][host as usize];
        let shape = Shape { site, configure: seldom_comparing, ..Shape::new(5, 5) };
        let deployment = Deployment::start(&world, shape).await;
        let count = if is_given_up { 10 } else { 10_000 };
        world.now_goes_wrong().fault(narrow(&[0, 1], &[2, 3, 4], 500_000));
        write(&deployment, 0, count, LocalQuorum).await;
        for host in [0, 1, 4] {
            leave(&deployment, host, 2).await;
        }
        let keyspace = deployment.keyspace(2);
        keyspace.put("key", "x", Quorum).await.expect("a majority is live");
        deployment.up([4]).await;
        wait(&world, if is_given_up { 1 } else { 65 }).await;
        assert_eq!([0, 1].map(|host| deployment.state(2, host)), [Some(Removed); 2]);
        keyspace.put("key", "x", EachQuorum).await.expect_err("a site is stopped");
        keyspace.get("key", EachQuorum).await.expect_err("a site is stopped");
        if is_given_up {
            assert!(deployment.may_delete_disk(1));
            assert_eq!(deployment.store(2).missing(), [id(1)]);
            deployment.store(2).forget(id(1)).await.expect("it has left");
        } else {
            deployment.up([1]).await;
            deployment.ready([1]).await;
        }
        keyspace.put("key", "x", EachQuorum).await.expect("no site is stopped");
        assert_eq!(found(&deployment, 2, count, EachQuorum).await as u64, count);
    });
}
