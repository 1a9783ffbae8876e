//! Replicas that lose their vote and keep their documents (PROTOCOL.md §6.10).

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use chinwag::Consistency::{All, EachQuorum, LocalQuorum, None as Local, One, Quorum};
use chinwag_sim::fault::{Fault, Quality};
use chinwag_sim::{World, check, millis, secs};
use chinwag_store::ReplicaState::{Left, Removed};
use chinwag_store::{MemoryStorage, Storage, StoreExtension};
use chinwag_tests::cases::{case, check_cases};
use chinwag_tests::log::Log;
use futures_lite::future::or;
use futures_util::future::join_all;

use crate::cluster::{contents, id};
use crate::departures::{MINUTE, found, leave, narrow, seldom_comparing, two_sites, wait, write};
use crate::deployment::{Deployment, End, Shape};

pub(crate) const FORGETS: &str = "is forgotten without a finished hand-over";
const DROPS: &str = "that it had not handed over";

pub(crate) fn purging_soon(extension: StoreExtension) -> StoreExtension {
    extension.purge_interval(secs(1)).purge_after(secs(4))
}

/// Deletes a key on `host`, and returns whether its tombstone is purged within 15 s.
pub(crate) async fn purges(deployment: &Deployment, host: u32) -> bool {
    deployment.keyspace(host).delete("later", Quorum).await.expect("a majority is live");
    deployment.within(secs(15), || deployment.store(host).stats().tombstones == 0).await
}

/// Gives the hosts 3 and 4 a backlog of 1,000 `LocalQuorum` writes, which a leave cannot send.
async fn with_backlog(world: &World, shape: Shape) -> Deployment {
    let deployment = Deployment::start(world, shape).await;
    world.now_goes_wrong().lasting(2 * MINUTE).fault(narrow(&[3, 4], &[0, 1, 2], 10_000));
    write(&deployment, 3, 1_000, LocalQuorum).await;
    deployment
}

#[test]
#[ignore = "slow"]
fn a_stopped_site_keeps_its_backlog_although_it_loses_its_last_vote() {
    check(0..1, |world| async move {
        let site = |host: u32| ["a", "a", "single", "b", "b"][host as usize];
        let shape = Shape { site, configure: seldom_comparing, ..Shape::new(5, 5) };
        let deployment = with_backlog(&world, shape).await;
        deployment.keyspace(0).delete("later", LocalQuorum).await.expect("this site is whole");
        for host in [4, 3, 2] {
            leave(&deployment, host, 0).await;
        }
        deployment.up([2]).await;
        deployment.ready([2]).await;
        assert!(deployment.held(0) < 1_000, "there is no backlog");
        assert_eq!(deployment.state(0, 3), Some(Removed));
        let meanwhile = deployment.keyspace(0).get(999, EachQuorum).await;
        let written = deployment.keyspace(0).put(0, "x", EachQuorum).await;
        wait(&world, 65).await;
        deployment.up([3, 4]).await;
        deployment.ready([3, 4]).await;
        wait(&world, 5).await;
        for host in 0..5 {
            let stats = deployment.store(host).stats();
            assert_eq!((stats.documents, stats.tombstones), (1_000, 0), "host {host}");
        }
        assert!(meanwhile.is_err() && written.is_err(), "a site was stopped");
        assert_eq!(found(&deployment, 0, 1_000, EachQuorum).await, 1_000);
    });
}

#[test]
#[ignore = "slow"]
fn giving_up_a_site_by_leave_and_forget_names_the_loss() {
    check(0..1, |world| async move {
        let log = Log::warnings();
        let shape = Shape { site: two_sites, configure: purging_soon, ..Shape::new(5, 5) };
        let deployment = with_backlog(&world, shape).await;
        for host in [4, 3] {
            leave(&deployment, host, 0).await;
        }
        assert_eq!([3, 4].map(|host| deployment.state(0, host)), [Left, Removed].map(Some));
        let pending = [0, 1, 2].map(|host| deployment.store(host).pending_hand_overs());
        for host in [4, 3] {
            deployment.store(1).forget(id(host)).await.expect("it has left");
        }
        assert_eq!(log.of(2, FORGETS).len(), 2, "each loss is named");
        assert_eq!(pending, [[id(3), id(4)]; 3]);
        assert!(purges(&deployment, 0).await);
        assert_eq!(deployment.store(0).pending_hand_overs(), []);
        deployment.up([3]).await;
        deployment.ready([3]).await;
        assert_eq!(log.of(4, DROPS).len(), 1);
    });
}

#[test]
#[ignore = "slow"]
fn forgetting_a_leaver_gives_up_nothing_that_an_earlier_one_holds() {
    check(0..1, |world| async move {
        let shape = Shape { site: two_sites, configure: purging_soon, ..Shape::new(5, 5) };
        let deployment = with_backlog(&world, shape).await;
        for host in [4, 3] {
            leave(&deployment, host, 0).await;
        }
        deployment.store(0).forget(id(3)).await.expect("it has left");
        let is_purged = purges(&deployment, 0).await;
        wait(&world, 2).await;
        deployment.up([4]).await;
        deployment.ready([4]).await;
        assert_eq!((found(&deployment, 0, 1_000, All).await, is_purged), (1_000, false));
    });
}

/// Asserts that every replica on `hosts` comes to hold the key "apart", and not the key "later".
async fn only_the_write_remains(deployment: &Deployment, hosts: &[u32]) {
    deployment.sees(0, hosts.len() - 1).await;
    deployment.world.run_for(secs(30)).await;
    for &host in hosts {
        let held = deployment.keyspace(host).get_many(["apart", "later"], Local).await;
        assert_eq!(held.expect("local"), [Some("x".into()), None], "host {host}");
    }
}

/// The reasons why the voters do not delay purges for an absent replica.
#[derive(Clone, Copy, PartialEq)]
enum Past {
    New,
    HandedOver,
    Forgotten,
}

#[test]
#[ignore = "slow"]
fn a_replica_that_starts_cut_off_keeps_its_writes_although_the_voters_purge() {
    for past in [Past::New, Past::HandedOver, Past::Forgotten] {
        check(0..1, |world| async move {
            let configure = |it| purging_soon(it).replicas_at_least(3);
            let shape = Shape { configure, ..Shape::new(3, 4) };
            let deployment = Deployment::start(&world, shape).await;
            deployment.keyspace(2).put("later", "x", All).await.expect("all are there");
            let end = if past == Past::HandedOver { End::Leave } else { End::Crash };
            deployment.down([2], end).await;
            deployment.sees(0, 1).await;
            deployment.up([3]).await;
            deployment.ready([3]).await;
            if past != Past::HandedOver {
                deployment.store(0).forget(id(2)).await.expect("it is dead");
            }
            if past == Past::New {
                deployment.disks.lose(id(2));
            }
            deployment.split(&[2], secs(20));
            deployment.up([2]).await;
            world.run_for(secs(1)).await;
            deployment.keyspace(2).put("apart", "x", Local).await.expect("local");
            deployment.down([2], End::Crash).await;
            deployment.up([2]).await;
            assert!(purges(&deployment, 0).await);
            only_the_write_remains(&deployment, &[0, 1, 2, 3]).await;
        });
    }
}

/// One of five leaves, as in a rolling restart, so its own disk says that no purge waits for it.
#[test]
#[ignore = "slow"]
fn a_removed_leaver_that_starts_cut_off_undoes_no_later_delete() {
    check(0..1, |world| async move {
        let shape = Shape { configure: purging_soon, ..Shape::new(5, 5) };
        let deployment = Deployment::start(&world, shape).await;
        deployment.down([4], End::Leave).await;
        assert_eq!(deployment.voters(4), [0, 1, 2, 3], "it knows of its removal");

        deployment.split(&[4], secs(30));
        world.run_for(millis(1)).await;
        deployment.up([4]).await;
        world.run_for(secs(1)).await;
        let written = deployment.keyspace(4).put("later", "x", Local).await;
        world.run_for(secs(1)).await;
        assert!(purges(&deployment, 0).await);

        world.run_for(secs(30)).await;
        deployment.ready([4]).await;
        let found = deployment.keyspace(0).get("later", All).await.expect("all are there");
        assert_eq!(found, None, "a deleted key returns");
        written.expect_err("no voter knew of its session");

        // With a voter in reach, it takes writes right after its start.
        deployment.down([4], End::Leave).await;
        deployment.up([4]).await;
        deployment.until(secs(5), "it is open", || deployment.running(4).is_some()).await;
        deployment.keyspace(4).put("next", "x", Local).await.expect("a voter is reachable");
    });
}

#[test]
#[ignore = "slow"]
fn a_start_under_a_slow_clock_brings_no_deleted_key_back() {
    check(0..1, |world| async move {
        let shape = Shape { configure: purging_soon, ..Shape::new(3, 3) };
        let deployment = Deployment::start(&world, shape).await;
        deployment.keyspace(2).put_many([("apart", "x"), ("later", "x")], All).await.expect("all");
        deployment.down([2], End::Crash).await;
        deployment.sees(0, 1).await;
        deployment.store(0).forget(id(2)).await.expect("it is dead");
        assert!(purges(&deployment, 0).await);
        world.now_goes_wrong().clock(2, chinwag_sim::step_back(60 * MINUTE));
        world.run_for(millis(1)).await;
        deployment.up([2]).await;
        only_the_write_remains(&deployment, &[0, 1, 2]).await;
    });
}

#[test]
#[ignore = "slow"]
fn a_forgotten_majority_returns_with_its_new_writes_and_no_deleted_key() {
    check(0..1, |world| async move {
        let shape = Shape { configure: purging_soon, ..Shape::new(3, 3) };
        let deployment = Deployment::start(&world, shape).await;
        deployment.keyspace(2).put("later", "x", All).await.expect("all are there");
        deployment.down([1, 2], End::Crash).await;
        deployment.sees(0, 0).await;
        for host in [1, 2] {
            deployment.store(0).forget(id(host)).await.expect("it is dead");
        }
        deployment.split(&[0], secs(30));
        deployment.up([1, 2]).await;
        deployment.ready([1, 2]).await;
        deployment.keyspace(2).put("apart", "x", Quorum).await.expect("the store has split");
        assert!(purges(&deployment, 0).await);
        only_the_write_remains(&deployment, &[0, 1, 2]).await;
    });
}

#[test]
#[ignore = "slow"]
fn replicas_that_retire_at_once_do_not_vouch_for_each_others_writes() {
    check(0..2, |world| async move {
        let deployment = Deployment::start(&world, Shape::new(5, 5)).await;
        let quality = Quality { delay: millis(100), ..Quality::default() };
        world.now_goes_wrong().fault(Fault::Link { from: vec![3, 4], to: vec![0, 1, 2], quality });
        let retires = async |host: u32| {
            let (store, keyspace) = (deployment.store(host), deployment.keyspace(host));
            let acknowledged = Arc::new(Mutex::new(Vec::new()));
            let writer = async {
                for key in u64::from(host) << 32..u64::MAX {
                    let (keyspace, acknowledged) = (keyspace.clone(), acknowledged.clone());
                    world.node(host).expect("it runs").spawn(async move {
                        if keyspace.put(key, "x", One).await.is_ok() {
                            acknowledged.lock().expect("whole").push(key);
                        }
                    });
                    world.run_for(millis(20)).await;
                }
            };
            or(async { store.retire().await.expect("others stay") }, writer).await;
            let held = [0, 1, 2].map(|voter| contents(&deployment.disks.of(id(voter))));
            let keys = acknowledged.lock().expect("whole");
            assert!(!keys.is_empty());
            for key in keys.iter().map(|key| ("k".to_owned(), (*key).into())) {
                assert!(held.iter().any(|it| it.contains_key(&key)), "no voter has {key:?}");
            }
        };
        join_all([3, 4].map(retires)).await;
    });
}

#[test]
#[ignore = "slow"]
fn giving_up_a_site_by_retire_loses_nothing() {
    check(0..1, |world| async move {
        let shape = Shape { site: two_sites, configure: purging_soon, ..Shape::new(5, 5) };
        let deployment = with_backlog(&world, shape).await;
        for host in [4, 3] {
            deployment.store(host).retire().await.expect("others stay");
            deployment.down([host], End::Crash).await;
        }
        // Wait until host 0 has noticed both crashes, because `All` asks every replica that still
        // seems live.
        deployment.sees(0, 2).await;
        assert_eq!(found(&deployment, 0, 1_000, All).await, 1_000);
        assert_eq!(deployment.store(0).pending_hand_overs(), []);
        assert!(purges(&deployment, 0).await);
    });
}

#[test]
#[ignore = "slow"]
fn replicas_that_leave_at_once_do_not_rely_on_each_other() {
    check(0..2, |world| async move {
        let shape = Shape { site: two_sites, ..Shape::new(5, 5) };
        let deployment = with_backlog(&world, shape).await;
        deployment.down([3, 4], End::Leave).await;
        deployment.sees(0, 2).await;
        assert!(deployment.held(0) < 1_000, "there is no backlog");
        assert_ne!(deployment.store(0).pending_hand_overs(), []);
    });
}

#[test]
#[ignore = "slow"]
fn a_leaver_that_has_handed_over_holds_back_no_purge() {
    // With three voters, the one that left is removed only when a new replica replaces it.
    for count in [3, 4] {
        check(0..1, |world| async move {
            let log = Log::warnings();
            let shape = Shape { configure: purging_soon, ..Shape::new(count, 5) };
            let deployment = Deployment::start(&world, shape).await;
            deployment.keyspace(0).put("later", "x", All).await.expect("all are there");
            leave(&deployment, 2, 0).await;
            assert_eq!(deployment.store(0).pending_hand_overs(), []);
            deployment.up([4]).await;
            deployment.ready([4]).await;
            assert!(purges(&deployment, 0).await);
            deployment.up([2]).await;
            deployment.ready([2]).await;
            assert_eq!((deployment.store(2).stats().dropped, log.of(3, DROPS).len()), (1, 0));
        });
    }
}

/// The ways in which a removed replica stops holding back purges.
#[derive(Clone, Copy, Debug)]
enum Ending {
    Returns,
    ReturnsEmpty,
    ReturnsWithNewId,
    Forgotten,
    Expires,
}

#[test]
#[ignore = "slow"]
fn a_replaced_host_holds_back_purges_until_it_returns_or_is_given_up() {
    use Ending::{Expires, Forgotten, Returns, ReturnsEmpty, ReturnsWithNewId};
    for ending in [Returns, ReturnsEmpty, ReturnsWithNewId, Forgotten, Expires] {
        check(0..1, |world| async move {
            let configure = |it| purging_soon(it).forget_after(2 * MINUTE);
            let deployment =
                Deployment::start(&world, Shape { configure, ..Shape::new(3, 5) }).await;
            // Host 2 completes a hand-over first, which must not count for its later writes.
            leave(&deployment, 2, 0).await;
            deployment.up([2]).await;
            deployment.ready([2]).await;
            // The replica that leads purges (the coordinator) raises its GC watermark above this
            // write, although host 2 never confirms the purge.
            deployment.split(&[2], secs(10));
            world.run_for(millis(1)).await;
            deployment.keyspace(2).put("only here", "x", Local).await.expect("local");
            world.run_for(millis(1)).await;
            deployment.keyspace(0).delete("later", Quorum).await.expect("two of three");
            world.run_for(secs(8)).await;
            deployment.down([2], End::Crash).await;
            deployment.sees(0, 1).await;
            deployment.up([3]).await;
            deployment.ready([3]).await;
            deployment.down([0, 1, 3], End::Crash).await;
            deployment.up([0, 1, 3]).await;
            deployment.ready([0, 1, 3]).await;
            assert!(!purges(&deployment, 0).await, "{ending:?}");
            assert_eq!(deployment.state(3, 2), Some(Removed));
            assert_eq!(deployment.store(3).pending_hand_overs(), [id(2)]);
            match ending {
                Returns => deployment.up([2]).await,
                ReturnsEmpty => {
                    deployment.disks.lose(id(2));
                    deployment.up([2]).await;
                }
                ReturnsWithNewId => {
                    deployment.move_disk(2, 4);
                    deployment.up([4]).await;
                }
                Forgotten => deployment.store(3).forget(id(2)).await.expect("it is dead"),
                Expires => wait(&world, 2).await,
            }
            assert!(purges(&deployment, 0).await, "{ending:?}");
            assert_eq!(deployment.store(1).pending_hand_overs(), []);
            let kept = deployment.keyspace(0).get("only here", All).await.expect("all are there");
            assert_eq!(kept.is_some(), matches!(ending, Returns | ReturnsWithNewId), "{ending:?}");
        });
    }
}

/// Starts three replicas and crashes host 2. Three empty replicas then found a second store behind
/// a partition. Returns after the stores have merged, with the number of reads on hosts 0 and 1
/// that missed the key `old`.
async fn merged(world: &World) -> (Deployment, usize) {
    let configure = |it| purging_soon(it).replicas_at_least(3);
    let deployment = Deployment::start(world, Shape { configure, ..Shape::new(3, 6) }).await;
    deployment.keyspace(0).put_many([("later", "x"), ("old", "x")], All).await.expect("all");
    deployment.down([2], End::Crash).await;
    deployment.split(&[3, 4, 5], secs(30));
    deployment.up(3..6).await;
    deployment.ready(3..6).await;
    deployment.keyspace(3).put("new", "x", Quorum).await.expect("a second store");
    assert!(purges(&deployment, 3).await);
    let (until, mut missed) = (world.now() + MINUTE, 0);
    while world.now() < until {
        for host in 0..2 {
            let read = deployment.keyspace(host).get("old", Quorum).await;
            missed += usize::from(read.expect("both majorities are live").is_none());
        }
        world.run_for(millis(50)).await;
    }
    deployment.sees(0, 4).await;
    deployment.ready([0, 1, 3, 4, 5]).await;
    (deployment, missed)
}

/// The seed decides which roster wins.
#[test]
#[ignore = "slow"]
fn a_merge_loses_no_write_and_undoes_no_later_delete() {
    let met = &Mutex::new(BTreeSet::new());
    let story = async |world: World, forgets: bool| {
        let log = Log::warnings();
        let (deployment, missed) = merged(&world).await;
        if !log.of(1, "without a majority of the last one").is_empty() {
            met.lock().expect("whole").insert(forgets);
        }
        let is_purged = purges(&deployment, 0).await;
        if forgets {
            deployment.store(4).forget(id(2)).await.expect("it is away");
            assert!(purges(&deployment, 0).await);
        }
        deployment.up([2]).await;
        deployment.ready([2]).await;
        world.run_for(secs(30)).await;
        for host in 0..6 {
            let held = deployment.keyspace(host).get_many(["later", "old", "new"], Local).await;
            let held = Vec::from_iter(held.expect("local").iter().map(Option::is_some));
            assert_eq!((held, missed), (vec![false, true, true], 0), "host {host}");
        }
        assert!(!is_purged && deployment.store(0).stats().tombstones == 0);
    };
    for forgets in [false, true] {
        check(0..5, |world| story(world, forgets));
    }
    assert_eq!(met.lock().expect("whole").len(), 2, "the empty store must win in both cases");
}

#[test]
#[ignore = "slow"]
fn replicas_that_may_not_found_wait_for_one_that_may() {
    check(0..1, |world| async move {
        let deployment = Deployment::with_idle(&world, 3, 0, |it| it.may_found(false)).await;
        for host in 0..2 {
            let store = deployment.add(host).await;
            world.run_for(secs(10)).await;
            deployment.keyspace(host).put(1, "x", Quorum).await.expect_err("there is no store");
            deployment.keyspace(host).get(1, Quorum).await.expect_err("there is no store");
            assert!(!store.is_ready());
        }
        // The only replica that may found the store does not wait for those with lower ids.
        let (node, founder) =
            (world.node(2), StoreExtension::new(MemoryStorage::new()).replicas_at_least(1));
        node.expect("it runs").add_extension(founder).await.expect("it opens");
        deployment.ready(0..2).await;
        deployment.keyspace(0).put(1, "x", All).await.expect("all are there");
    });
}

#[test]
#[ignore = "slow"]
fn writes_beside_the_last_hand_over_are_not_lost() {
    let cases = [case("it retires", [0], true), case("it leaves", [1], false)];
    check_cases(0..2, &cases, |world, retires| async move {
        let deployment = Deployment::start(&world, Shape::new(4, 4)).await;
        world.now_goes_wrong().fault(narrow(&[3], &[0, 1, 2], 100_000));
        let (keyspace, mut count) = (deployment.keyspace(3), 0);
        let writer = async {
            while keyspace.put(count, "x", Local).await.is_ok() {
                count += 1;
            }
        };
        let departure = async {
            if retires {
                deployment.store(3).retire().await.expect("others stay");
            } else {
                deployment.down([3], End::Leave).await;
            }
        };
        or(departure, writer).await;
        world.run_for(secs(5)).await;
        assert_eq!(deployment.store(0).pending_hand_overs(), []);
        assert!(count > 0 && found(&deployment, 0, count, All).await as u64 == count);
    });
}

/// The test edits the disk of host 0 as if an earlier release had led a purge there. The purge
/// watermark is raised in both cases. The tombstone remains if another voter refused the purge.
#[test]
#[ignore = "slow"]
fn only_a_finished_purge_of_an_earlier_version_gives_a_participant_up() {
    for has_purged in [false, true] {
        check(0..1, |world| async move {
            let deployment = Deployment::start(&world, Shape::new(3, 4)).await;
            deployment.down([2], End::Crash).await;
            deployment.sees(0, 1).await;
            deployment.up([3]).await;
            deployment.ready([3]).await;
            let version = deployment.keyspace(0).delete(1, All).await.expect("all").version;
            deployment.down([0], End::Crash).await;
            let disk = deployment.disks.of(id(0));
            let ledger = disk.load_mark("roster").await.expect("infallible").expect("saved");
            // The GC watermark is the ledger's last field.
            let ledger = [&ledger[..ledger.len() - 8], &version.stamp.get().to_le_bytes()].concat();
            disk.save_mark("roster", ledger.into()).await.expect("infallible");
            if has_purged {
                disk.purge("k", &[(1.into(), version)]).await.expect("infallible");
            }
            deployment.up([0]).await;
            deployment.ready([0]).await;
            assert_eq!(deployment.store(0).pending_hand_overs().is_empty(), has_purged);
        });
    }
}
