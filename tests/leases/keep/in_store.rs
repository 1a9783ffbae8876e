//! Checkpoints in the replicated store.

use std::time::Duration;

use chinwag::server::{CallInfo, Interceptor, Role};
use chinwag::{Code, Consistency, Status};
use chinwag_leases::{BoxError, Loading};
use chinwag_sim::{World, check, millis, secs};
use chinwag_store::{Key, Keyspace};
use chinwag_tests::cases::{case, check_cases};

use super::rig::{Counts, KEYS, Rig, Shard, Size, empty, shards};

const HOUR: Duration = Duration::from_hours(1);

async fn start(world: &World, hosts: u32, interval: Duration) -> Rig {
    let rig = Rig::new(world, Size::with_store(hosts), move |parts| {
        Ok(shards(parts.slots.clone().keep_with_checkpoints(parts.store(), interval, empty)?))
    });
    rig.await
}

fn keyspace(rig: &Rig, host: u32) -> Keyspace {
    rig.parts(host).store().keyspace("chinwag.checkpoints.1").expect("a name")
}

/// Returns the keys of `slot` on `host`, without their common beginning.
async fn keys(rig: &Rig, host: u32, slot: u32) -> Vec<String> {
    let prefix = format!("8:counters/8/{slot}/");
    let page = keyspace(rig, host).keys(Key::prefix_range(&prefix), 100).await;
    let text = |key: &Key| String::from_utf8_lossy(key.as_bytes()).into_owned();
    page.expect("read").items.iter().map(|key| text(key).replace(&prefix, "")).collect()
}

/// Without checkpoints, the same faults lose the counters.
#[test]
#[ignore = "slow"]
fn counters_survive_a_killed_holder_and_the_outage_of_two_voters() {
    let cases = [case("with checkpoints", [0], true), case("without", [1], false)];
    check_cases(0..2, &cases, |world, has_checkpoints| async move {
        let rig = match has_checkpoints {
            true => start(&world, 5, secs(1)).await,
            false => {
                let size = Size { has_store: false, ..Size::with_store(5) };
                Rig::new(&world, size, |parts| Ok(shards(parts.slots.keep(empty)?))).await
            }
        };
        assert_eq!(rig.count_at(1, 1).await, KEYS);
        world.run_for(secs(2)).await;

        let holder = rig.holder("0").expect("it is held");
        world.now_goes_wrong().lasting(secs(8)).kill(holder);
        world.run_for(secs(16)).await;
        assert_eq!(rig.count_at(1, 2).await == KEYS, has_checkpoints);
        world.run_for(secs(2)).await;

        for voter in [0, 1] {
            world.now_goes_wrong().lasting(secs(10)).kill(voter);
        }
        world.run_for(secs(11)).await;
        assert_eq!(rig.count_at(1, 3).await, if has_checkpoints { KEYS } else { 0 });
    });
}

#[test]
#[ignore = "slow"]
fn a_cluster_that_leaves_at_once_saves_its_states_before_the_store_leaves() {
    let cases = [case("one node", [0], 1), case("three nodes", 1..4, 3)];
    check_cases(0..4, &cases, |world, hosts| async move {
        let rig = start(&world, hosts, HOUR).await;
        assert_eq!(rig.count_at(1, 1).await, KEYS);
        world.run_for(secs(1)).await;
        assert_eq!(rig.count_at(1, 2).await, KEYS);

        world.now_goes_wrong().delay(millis(world.choose(20).into()), millis(5));
        let all = Vec::from_iter(0..hosts);
        rig.stop(&all).await;
        for host in all {
            rig.start(host).await;
        }
        assert_eq!(rig.count_at(0, 2).await, KEYS);
    });
}

#[test]
#[ignore = "slow"]
fn a_leave_without_a_majority_of_the_store_ends_and_keeps_the_checkpoints() {
    check(0..1, |world| async move {
        let rig = start(&world, 3, secs(1)).await;
        assert_eq!(rig.count_at(1, 1).await, KEYS);
        for host in [0, 1] {
            world.run_for(secs(1)).await;
            rig.stop(&[host]).await;
        }

        let began = world.now();
        rig.stop(&[2]).await;
        let took = world.now() - began;
        assert!(took < secs(15), "the leave has taken {took:?}");

        for host in 0..3 {
            rig.start(host).await;
        }
        assert_eq!(rig.count_at(0, 1).await, KEYS);
    });
}

#[test]
#[ignore = "slow"]
fn a_late_checkpoint_of_a_paused_holder_does_not_win() {
    check(0..1, |world| async move {
        let rig = start(&world, 3, secs(1)).await;
        let key = rig.key_on(2);
        let slot = rig.parts(0).slots.slot_of(&key);
        rig.add(&key, 1).await;
        world.run_for(millis(200)).await;
        rig.add(&key, 10).await;

        world.now_goes_wrong().lasting(secs(9)).pause(2);
        world.run_for(secs(7)).await;
        assert_eq!(rig.add(&key, 100).await, 101);
        let heir = rig.holder(&key).expect("it is held");
        world.run_for(secs(4)).await;
        assert_eq!(keys(&rig, heir, slot).await.len(), 2, "the late checkpoint has arrived");

        rig.crash(heir).await;
        assert_eq!(rig.add(&key, 0).await, 101);
    });
}

/// Refuses the store's method `list`, as a node of the release 0.2 does.
struct WithoutList;

impl Interceptor for WithoutList {
    fn before(&self, call: &mut CallInfo) -> Result<(), Status> {
        if call.method() == "list" { Err(Status::new(Code::UnknownMethod, "")) } else { Ok(()) }
    }
}

#[test]
#[ignore = "slow"]
fn a_new_holder_catches_up_with_a_checkpoint_that_it_has_missed() {
    let cases = [case("one release", [0], false), case("beside an older replica", [1], true)];
    check_cases(0..2, &cases, |world, has_older| async move {
        let rig = start(&world, 3, secs(1)).await;
        if has_older {
            world.node(1).expect("it runs").add_interceptor(Role::Inbound, WithoutList);
        }
        world.now_goes_wrong().partition([2], [0]);
        world.run_for(millis(100)).await;
        assert_eq!(rig.count_at(1, 1).await, KEYS);
        world.run_for(millis(500)).await;

        // Host 0 gets some slots of host 2, whose checkpoints have reached only host 1.
        world.now_goes_wrong().kill(2);
        world.run_for(millis(10)).await;
        assert_eq!(rig.count_at(0, 1).await, KEYS);
    });
}

#[test]
#[ignore = "slow"]
fn a_state_beyond_one_value_is_saved_in_parts_and_replaces_older_saves() {
    async fn load(slot: Loading) -> Result<Shard, BoxError> {
        let ballast = (slot.slot() == 0).then(|| ("x".repeat(1_100_000), 0));
        Ok(Shard { counts: Counts::from_iter(ballast) })
    }

    check(0..1, |world| async move {
        let rig = Rig::new(&world, Size::with_store(1), |parts| {
            Ok(shards(parts.slots.clone().keep_with_checkpoints(parts.store(), secs(1), load)?))
        });
        let rig = rig.await;
        let key = rig.key_of(0);

        for (sum, number) in [(1, 1), (2, 2), (3, 1)] {
            if sum == 3 {
                rig.crash(0).await;
            }
            assert_eq!(rig.add(&key, 1).await, sum);
            world.run_for(secs(2)).await;

            let token = rig.parts(0).slots.check(&key).expect("it is held").token;
            let parts = (0..4).map(|index| format!("{token}/{number}/{index}"));
            let expected = Vec::from_iter([token.to_string()].into_iter().chain(parts));
            assert_eq!(keys(&rig, 0, 0).await, expected);
        }
    });
}

/// Users have stored these keys and values, so they must open for ever.
#[test]
fn only_the_head_with_the_highest_token_is_loaded_and_small_saves_leave_no_tombstones() {
    check(0..1, |world| async move {
        let rig = start(&world, 1, secs(1)).await;
        let slot = rig.parts(0).slots.slot_of("k");

        // The state is `{"counts": {"k": N}}`. The save of the token 11 has no head.
        let documents: [(&str, &[u8]); 4] = [
            ("9", b"\0\0\0\0\0\0\0\x05\0\0\0\0\xa1\x66counts\xa1\x61k\x01"),
            ("10", b"\0\0\0\0\0\0\0\x02\0\0\0\x01\xa1\x61k\x07"),
            ("10/2/0", b"\xa1\x66counts"),
            ("11/1/0", b"\xa1\x66counts"),
        ];
        let documents = documents.map(|(key, value)| (format!("8:counters/8/{slot}/{key}"), value));
        keyspace(&rig, 0).put_many(documents, Consistency::Quorum).await.expect("written");
        rig.crash(0).await;

        for sum in 8..12 {
            assert_eq!(rig.add("k", 1).await, sum);
            world.run_for(secs(1)).await;
        }
        let stats = rig.parts(0).store().stats();
        assert_eq!((stats.documents, stats.tombstones), (1, 4));
    });
}
