//! Replicas that begin with an empty storage (PROTOCOL.md §6.4.6, §6.8.5).

use std::assert_matches;
use std::sync::{Arc, Mutex};

use chinwag::Bytes;
use chinwag::Consistency::{All, LocalQuorum, None as Local, One, Quorum};
use chinwag::cluster::Metadata;
use chinwag_sim::fault::{Fault, Quality};
use chinwag_sim::{check, millis, secs};
use chinwag_store::limits::{KEYSPACES_MAX, SCANNED_LEN_MAX};
use chinwag_store::{ReadError, ReplicaState, Store, StoreExtension};
use chinwag_tests::cases::{case, check_cases, combine, in_turn};
use futures_lite::future::zip;

use crate::cluster::open_disk;
use crate::deployment::{Deployment, End, id_of};

fn bytes(text: &'static str) -> Option<Bytes> {
    Some(text.into())
}

/// Returns the quality of a 5 Mbit/s link.
fn narrow() -> Quality {
    Quality { bandwidth: Some(625_000), ..Quality::default() }
}

#[test]
#[ignore = "slow"]
fn new_replicas_do_not_outvote_the_one_with_the_data() {
    check(0..3, |world| async move {
        let deployment = Deployment::with_idle(&world, 3, 1, |it| it).await;
        for half in [0..1_000_u64, 1_000..2_000] {
            let documents = half.map(|key| (key, "a value"));
            deployment.keyspace(0).put_many(documents, Quorum).await.expect("it is all there is");
        }
        assert!(!deployment.store(0).stats().is_joining, "it has nobody to catch up with");
        world.now_goes_wrong().delay(millis(15), millis(0));
        let join = async |host| {
            let store = deployment.add(host).await;
            assert!(store.stats().is_joining);
            let keyspace = deployment.keyspace(host);
            let held = async {
                store.ready().await.expect("it runs");
                keyspace.len().await.expect("it has a copy")
            };
            let (held, read) = zip(held, keyspace.get(1_999, Quorum)).await;
            assert_eq!((held, read.expect("all are live")), (2_000, bytes("a value")));
        };
        zip(join(1), join(2)).await;
        let all_vote =
            || deployment.store(1).roster().values().all(|it| *it == ReplicaState::Ready);
        deployment.until(secs(5), "all vote", all_vote).await;
        deployment.stop(0, End::Crash, None).await;
        assert_eq!(
            deployment.keyspace(1).get(0, Quorum).await.expect("two of three"),
            bytes("a value")
        );
    });
}

/// The second store opens before gossip has announced the first.
#[test]
fn a_replica_that_is_added_at_once_has_the_data_when_it_is_ready() {
    check(0..3, |world| async move {
        let deployment = Deployment::with_idle(&world, 2, 0, |it| it).await;
        deployment.add(0).await;
        deployment.keyspace(0).put(1, "first", Quorum).await.expect("it is all there is");
        deployment.add(1).await.ready().await.expect("it runs");
        assert_eq!(deployment.held(1), 1);
    });
}

/// The second replica answers the first, and closes before gossip has announced its store.
#[test]
fn a_replica_that_closes_at_once_does_not_hold_up_one_that_starts() {
    check(0..4, |world| async move {
        let deployment = Deployment::with_idle(&world, 2, 1, |it| it.timeout(secs(60))).await;
        let no_datagrams = Quality { no_datagrams: true, ..Quality::default() };
        world.now_goes_wrong().lasting(millis(100)).links(no_datagrams);
        world.run_for(millis(1)).await;
        let second = deployment.add(1).await;
        let close = async {
            world.run_for(millis(20)).await;
            second.close().await;
        };
        let (begun, keyspace) = (world.now(), deployment.keyspace(0));
        // Ignore the result: the write fails if `All` counts the replica that is closing.
        let (_written, ()) = zip(keyspace.put(1, "x", All), close).await;
        assert!(world.now() < begun + secs(5), "it took {:?}", world.now() - begun);
    });
}

#[test]
fn the_first_write_counts_all_replicas_that_were_added() {
    let cases = [
        case("all are added at once", [0, 2], millis(0)),
        case("host 0 has searched and found no other store", [1, 3], millis(100)),
    ];
    check_cases(0..4, &cases, |world, head_start| async move {
        let deployment = Deployment::with_idle(&world, 4, 0, |it| it).await;
        deployment.add(0).await;
        world.run_for(head_start).await;
        zip(deployment.add(1), deployment.add(2)).await;
        let written = deployment.keyspace(0).put(1, "x", All).await.expect("all are there");
        assert_eq!(written.replicas.len(), 3);
    });
}

#[test]
fn a_new_store_survives_a_death_right_after_its_first_write() {
    #[derive(Clone, Copy)]
    struct Setup {
        dead: u32,
        is_delayed: bool,
    }

    let hosts = in_turn("dead host", 0..3);
    let times = [case("at once", 0..3, false), case("within 40 ms", 3..6, true)];
    let cases = combine(&hosts, &times, |dead, is_delayed| Setup { dead, is_delayed });

    check_cases(0..6, &cases, |world, Setup { dead, is_delayed }| async move {
        let deployment = Deployment::with_idle(&world, 3, 0, |it| it).await;
        for host in 0..3 {
            deployment.add(host).await;
        }
        deployment.keyspace(0).put(1, "first", Quorum).await.expect("all are there");
        world.run_for(millis(u64::from(world.choose(40))) * u32::from(is_delayed)).await;
        deployment.stop(dead, End::Crash, None).await;
        for host in (0..3).filter(|host| *host != dead) {
            let read = deployment.keyspace(host).get(1, Quorum).await;
            assert_eq!(read.expect("two of three"), bytes("first"));
            deployment.caught_up(host).await;
        }
    });
}

/// Host 2 lags, and host 1 loses its disk: only host 0 has the write.
#[test]
#[ignore = "slow"]
fn an_emptied_replica_and_one_that_lags_are_no_quorum() {
    let cases =
        [case("the holder returns", [0], true), case("the holder is forgotten", [1], false)];
    check_cases(0..2, &cases, |world, holder_returns| async move {
        let deployment = Deployment::with_idle(&world, 3, 3, |it| it).await;
        deployment.stop(2, End::Crash, Some(secs(2))).await;
        deployment.keyspace(0).put(1, "acknowledged", Quorum).await.expect("two of three");
        deployment.stop(0, End::Crash, Some(secs(90))).await;
        deployment.replace_disk(1, End::Crash).await;
        world.run_for(secs(20)).await;
        // The `Joining` state is saved, so it survives a restart.
        deployment.stop(1, End::Crash, Some(secs(1))).await;
        world.run_for(secs(15)).await;
        for host in [1, 2] {
            let store = deployment.store(host);
            assert_eq!((store.is_ready(), store.missing()), (false, vec![id_of(0)]));
            assert_eq!(store.roster()[&id_of(1)], ReplicaState::Joining);
            for level in [Quorum, LocalQuorum] {
                let refused =
                    deployment.keyspace(host).get(1, level).await.expect_err("it is unsure");
                assert_matches!(refused, ReadError::Select(_), "{refused}");
            }
        }
        deployment.keyspace(1).put(2, "x", Quorum).await.expect_err("one of three voters is live");
        deployment.keyspace(1).put(2, "x", One).await.expect("a joining replica takes writes");
        if holder_returns {
            deployment.caught_up(1).await;
            assert_eq!(
                deployment.keyspace(1).get(1, Local).await.expect("local"),
                bytes("acknowledged")
            );
        } else {
            deployment.store(2).forget(id_of(0)).await.expect("it is away");
            deployment.store(1).forget(id_of(0)).await.expect("it is away");
            assert_eq!(deployment.keyspace(2).get(2, Quorum).await.expect("of two"), bytes("x"));
            deployment.caught_up(1).await;
        }
    });
}

#[test]
fn a_replica_that_dies_while_it_joins_holds_up_no_read() {
    check(0..1, |world| async move {
        let deployment = Deployment::with_idle(&world, 3, 1, |it| it).await;
        let documents = (0..1_000_u64).map(|key| (key, vec![1; 3_000]));
        deployment.keyspace(0).put_many(documents, Quorum).await.expect("it is all there is");
        world.now_goes_wrong().links(narrow());
        zip(deployment.add(1), deployment.add(2)).await;
        world.run_for(secs(2)).await;
        deployment.stop(2, End::Crash, None).await;
        deployment.caught_up(1).await;
        assert!(deployment.keyspace(1).get(999, Quorum).await.expect("two of three").is_some());
    });
}

#[test]
#[ignore = "slow"]
fn joining_replicas_wait_for_the_only_voter_while_it_restarts() {
    let cases = [case("one joiner", [0], 1..2_u32), case("two joiners", [1], 1..3)];
    check_cases(0..2, &cases, |world, joining| async move {
        let deployment = Deployment::with_idle(&world, 3, 0, |it| it).await;
        deployment.fill(0, "k", 1_000, 3_000).await;
        deployment.add(0).await;
        world.now_goes_wrong().lasting(secs(10)).links(narrow());
        for host in joining.clone() {
            deployment.add(host).await;
        }
        world.run_for(secs(1)).await;
        deployment.stop(0, End::Leave, Some(secs(20))).await;
        world.run_for(secs(15)).await;
        assert_eq!(deployment.store(1).roster()[&id_of(0)], ReplicaState::Left);
        assert!(deployment.held(1) < 1_000 && !deployment.store(1).is_ready());
        deployment.keyspace(1).get(999, Quorum).await.expect_err("no voter is live");
        for host in joining {
            deployment.caught_up(host).await;
            assert_eq!(deployment.held(host), 1_000);
        }
    });
}

/// Hosts 2 and 3 first contact host 1 while it is empty. Host 1 then catches up and host 0 leaves,
/// so only host 1 has all the data.
#[test]
#[ignore = "slow"]
fn a_peer_that_has_caught_up_since_its_answer_is_compared_with_again() {
    check(0..1, |world| async move {
        let deployment = Deployment::with_idle(&world, 4, 0, |it| it).await;
        deployment.fill(0, "k", 1_000, 3_000).await;
        deployment.add(0).await;
        let slow = Fault::Link { from: vec![0, 1], to: vec![2, 3], quality: narrow() };
        world.now_goes_wrong().fault(slow);
        zip(deployment.add(1), zip(deployment.add(2), deployment.add(3))).await;
        deployment.caught_up(1).await;
        deployment.stop(0, End::Leave, None).await;
        let held = async |host| {
            deployment.caught_up(host).await;
            deployment.held(host)
        };
        assert_eq!(zip(held(2), held(3)).await, (1_000, 1_000));
    });
}

/// Only host 2 has the write. Host 0 loses its disk, and learns of host 2 from the lagging host 1.
#[test]
fn an_emptied_replica_that_finds_the_others_late_asks_them_who_counts() {
    check(0..1, |world| async move {
        let deployment = Deployment::with_idle(&world, 3, 3, |it| it.replicas_at_least(3)).await;
        deployment.stop(1, End::Crash, Some(secs(15))).await;
        deployment.keyspace(0).put(1, "acknowledged", Quorum).await.expect("two of three");
        deployment.stop(2, End::Crash, None).await;
        deployment.replace_disk(0, End::Crash).await;
        world.run_for(secs(10)).await;
        world.now_goes_wrong().delay(millis(50), millis(0));
        deployment.sees(0, 1).await;
        deployment.keyspace(0).get(1, Quorum).await.expect_err("one of two voters is away");
    });
}

#[test]
#[ignore = "slow"]
fn replicas_in_memory_survive_restarts() {
    let cases = [case("leaves", [0], End::Leave), case("crashes", [1], End::Crash)];
    check_cases(0..2, &cases, |world, how| async move {
        let deployment = Deployment::with_idle(&world, 3, 3, |it| it).await;
        deployment.keyspace(0).put(1, "kept", Quorum).await.expect("all are there");
        for host in 0..3 {
            deployment.replace_disk(host, how).await;
            deployment.caught_up(host).await;
            assert_eq!(
                deployment.keyspace(host).get(1, Local).await.expect("local"),
                bytes("kept")
            );
        }
        for host in 0..3 {
            deployment.replace_disk(host, how).await;
        }
        deployment.sees(0, 2).await;
        deployment.caught_up(0).await;
        assert_eq!(deployment.keyspace(0).get(1, Quorum).await.expect("a new store"), None);
    });
}

#[test]
#[ignore = "slow"]
fn a_new_replica_catches_up_at_the_speed_of_its_link() {
    const LEN: u64 = 5_000_000;
    // On a high-latency link, the copy must carry at least about 128 KiB in each round trip.
    let far = Quality { delay: millis(200), ..Quality::default() };
    for (quality, link_takes) in [(narrow(), secs(8)), (far, millis(400 * LEN / (128 << 10)))] {
        check(0..1, |world| async move {
            let deployment = Deployment::with_idle(&world, 2, 0, |it| it).await;
            deployment.fill(0, "k", LEN / 5_000, 5_000).await;
            deployment.add(0).await;
            world.now_goes_wrong().links(quality);
            let begun = world.now();
            deployment.add(1).await;
            deployment.caught_up(1).await;
            let took = world.now() - begun;
            println!("{took:?}, and the link takes {link_takes:?}");
            assert_eq!(deployment.held(1) as u64, LEN / 5_000);
            assert!(took < link_takes * 5 / 4, "{took:?}");
        });
    }
}

/// A replica that was away catches up by exchanges, whose messages are larger than those of a copy.
#[test]
fn a_returning_replica_catches_up_behind_a_slow_link() {
    check(0..1, |world| async move {
        let deployment = Deployment::with_idle(&world, 2, 0, |it| it).await;
        deployment.fill(0, "k", 500, 10_000).await;
        deployment.fill(1, "other", 1, 1).await;
        world.now_goes_wrong().links(narrow());
        zip(deployment.add(0), deployment.add(1)).await;
        deployment.until(secs(30), "it has all", || deployment.held(1) == 500).await;
    });
}

#[test]
#[ignore = "slow"]
fn a_fifth_replica_is_sent_the_data_once_and_in_order() {
    const KEYS: u64 = 9_000;
    check(0..1, |world| async move {
        let deployment = Deployment::with_idle(&world, 5, 0, |it| it).await;
        for host in 0..4 {
            deployment.fill(host, "k", KEYS, 100).await;
            deployment.add(host).await;
        }
        world.run_for(secs(2)).await;
        let (node, merged) = (world.node(4).expect("it runs"), Arc::new(Mutex::new(Vec::new())));
        let mut disk = open_disk(deployment.disks.of(id_of(4)), &node);
        disk.hooks.merged = Some(merged.clone());
        let store = node
            .add_extension(StoreExtension::new(disk).replicas_at_least(1))
            .await
            .expect("it opens");
        store.ready().await.expect("it runs");
        world.run_for(secs(20)).await;
        let stats = store.stats();
        assert_eq!((stats.documents, stats.copied, stats.source_keys), (KEYS, KEYS, KEYS));
        assert!(stats.bytes_in * 2 <= KEYS * (8 + 100) * 3, "{stats:?}");
        let merged = merged.lock().expect("whole");
        assert!(merged.iter().map(|key| key.as_u64()).eq((0..KEYS).map(Some)));
    });
}

#[test]
#[ignore = "slow"]
fn a_copy_goes_on_after_a_restart_and_from_another_peer() {
    const LEN: u64 = 5 * SCANNED_LEN_MAX as u64;
    check(0..1, |world| async move {
        let deployment = Deployment::with_idle(&world, 4, 0, |it| it).await;
        for host in 0..3 {
            deployment.fill(host, "k", 320, SCANNED_LEN_MAX / 64).await;
            deployment.add(host).await;
        }
        world.run_for(secs(2)).await;
        world.now_goes_wrong().links(Quality { bandwidth: Some(4_000_000), ..narrow() });
        let first = deployment.add(3).await;
        deployment.until(secs(30), "two parts have come", || first.stats().copied >= 128).await;
        let stats = first.stats();
        assert!(stats.is_joining && stats.documents < stats.source_keys, "{stats:?}");
        let sent = |host: &u32| deployment.store(*host).stats().bytes_out;
        deployment.stop((0..3).max_by_key(sent).expect("three"), End::Crash, Some(secs(10))).await;
        deployment.stop(3, End::Crash, Some(secs(1))).await;
        let again = deployment.caught_up(3).await.stats();
        assert_eq!((again.documents, again.copied), (320, 320 - stats.documents));
        assert!(again.bytes_in < LEN * 2 / 3, "{again:?}");
    });
}

/// PROTOCOL.md §6.4.5. Each replica has a keyspace for which the other one has no room.
#[test]
#[ignore = "slow"]
fn a_keyspace_that_is_refused_holds_up_no_other() {
    check(0..1, |world| async move {
        let deployment = Deployment::with_idle(&world, 2, 0, |it| it).await;
        for host in 0..2 {
            deployment.fill(host, &format!("a{host}"), 1, 1).await;
            for name in 2..16 * KEYSPACES_MAX {
                deployment.fill(host, &format!("b{name}"), 1, 1).await;
            }
            deployment.fill(host, "k", 1 + u64::from(host), 1).await;
            deployment.add(host).await;
        }
        deployment.until(secs(5), "the last keyspace is equal", || deployment.held(0) == 2).await;
        assert!((0..2).any(|host| deployment.store(host).stats().exchanges_failed > 0));
    });
}

/// PROTOCOL.md §6.1.1.
#[test]
fn a_store_restores_its_entry_in_the_metadata() {
    check(0..1, |world| async move {
        let deployment = Deployment::with_idle(&world, 2, 2, |it| it).await;
        world.run_for(secs(5)).await;
        let node = world.node(1).expect("it runs");
        node.set_metadata(Metadata::default().with("role", "db").expect("short")).expect("it runs");
        world.run_for(secs(2)).await;
        assert_eq!(deployment.keyspace(0).put(1, "x", All).await.expect("both").replicas.len(), 2);
        assert_eq!(node.members().local().metadata.get("role"), Some("db"));
        Store::close(deployment.store(1)).await;
        world.run_for(secs(2)).await;
        assert_eq!(node.members().local().metadata.get("store"), None);
    });
}

#[test]
fn a_store_is_closed_and_added_again_in_one_step() {
    check(0..2, |world| async move {
        let deployment = Deployment::with_idle(&world, 3, 3, |it| it).await;
        deployment.keyspace(0).put(1, "x", All).await.expect("all are there");
        world.run_for(secs(1)).await;
        deployment.store(0).close().await;
        deployment.add(0).await.ready().await.expect("it runs");
        assert_eq!(deployment.keyspace(0).get(1, All).await.expect("all are there"), bytes("x"));
    });
}
