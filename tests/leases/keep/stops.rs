//! A stop loses no change, or fails `run`.

use std::sync::Arc;
use std::time::Duration;

use chinwag_leases::{BoxError, Kept, Loading};
use chinwag_sim::fault::Quality;
use chinwag_sim::{World, check, millis, secs};
use chinwag_tests::cases::{case, check_cases, in_turn};
use chinwag_tests::log::Log;
use serde::{Deserialize, Serialize};

use super::deployment::{Deployment, Host, Replicas};
use super::programs::{in_store, in_table, shard_of};
use super::rig::{Add, Shard, empty, shards};
use super::table::Table;

const HOUR: Duration = Duration::from_hours(1);
const ALL: [u32; 3] = [0, 1, 2];
const NO_ERRORS: [&str; 0] = [];

/// Gives each of `count` slots the sum 2, of which only 1 is saved. Returns their keys.
async fn change_twice(world: &World, deployment: &Deployment<Add>, count: u32) -> Vec<String> {
    let keys = deployment.keys(count);
    assert_eq!(deployment.count_at(&keys, 1, 1).await, keys.len());
    world.run_for(secs(3)).await;
    assert_eq!(deployment.count_at(&keys, 1, 2).await, keys.len());
    keys
}

#[test]
#[ignore = "slow"]
fn three_nodes_that_stop_one_after_another_lose_nothing() {
    let cases = [
        case("1 ms apart", 0..4, (millis(1), 64, 0)),
        case("20 ms apart", [4], (millis(20), 64, 0)),
        case("300 ms apart", [5], (millis(300), 64, 0)),
        case("8 s apart", [6], (secs(8), 64, 0)),
        case("states in parts", [7], (secs(1), 12, 600_000)),
    ];
    check_cases(0..8, &cases, |world, (skew, count, len)| async move {
        let program = in_store(count, len, HOUR);
        let deployment = Deployment::new(&world, (3, Replicas::OnDisk), program).await;
        let keys = change_twice(&world, &deployment, count).await;

        assert_eq!(deployment.stop(&ALL, skew).await, NO_ERRORS);
        deployment.start(&ALL).await;
        assert_eq!(deployment.count_at(&keys, 0, 2).await, keys.len());
    });
}

#[test]
#[ignore = "slow"]
fn a_last_save_without_a_majority_warns_and_fails_the_run_if_it_needs_parts() {
    let cases = [case("one value", [0], 0), case("beyond one value", [1], 1_100_000)];
    check_cases(0..2, &cases, |world, len| async move {
        let warnings = Log::warnings();
        let deployment =
            Deployment::new(&world, (3, Replicas::OnDisk), in_store(2, len, HOUR)).await;
        let keys = change_twice(&world, &deployment, 2).await;
        assert_eq!(deployment.stop(&[0], secs(0)).await, NO_ERRORS);
        world.run_for(secs(1)).await;
        assert_eq!(deployment.count_at(&keys, 1, 3).await, 2);

        let errors = deployment.stop(&[1, 2], secs(1)).await;
        deployment.start(&ALL).await;
        if len == 0 {
            assert_eq!(errors, NO_ERRORS);
            assert_eq!(warnings.of(3, "only on this node's replica").len(), 1);
            assert_eq!(deployment.count_at(&keys, 0, 3).await, 2);
        } else {
            assert!(errors.len() == 1 && errors[0].contains("are lost"), "{errors:?}");
            assert_eq!(deployment.count_at(&keys, 0, 0).await, 0, "the older checkpoints load");
        }
    });
}

#[test]
#[ignore = "slow"]
fn a_stop_while_the_database_is_down_fails_the_run_and_shows_in_the_metrics() {
    check(0..1, |world| async move {
        let table = Table::default();
        let program = in_table(64, &table, secs(1));
        let deployment = Deployment::new(&world, (3, Replicas::None), program).await;
        let keys = deployment.keys(64);
        deployment.until_served(&keys).await;
        world.run_for(secs(3)).await;
        assert_eq!(deployment.metric(0, "chinwag_leases_unsaved_seconds"), 0);

        table.rows().is_down = true;
        assert_eq!(deployment.count_at(&keys, 1, 1).await, 64);
        world.run_for(secs(10)).await;
        let age = deployment.metric(0, "chinwag_leases_unsaved_seconds");
        let failures = deployment.metric(0, "chinwag_leases_saves_failed_total");
        let held = deployment.held(0);
        assert_eq!(deployment.unready(0), None);

        let began = world.now();
        let errors = deployment.stop(&ALL, secs(0)).await;
        assert!(!errors.is_empty(), "every `run` is `Ok`");
        assert!(errors.iter().all(|error| error.contains("the table is locked")), "{errors:?}");
        assert!(world.now() - began < secs(10), "the stop waits too long");
        assert!((9..=10).contains(&age), "the age is {age} s");
        assert!(failures >= held * 5, "{failures} failures are counted");
    });
}

#[test]
#[ignore = "slow"]
fn a_stop_is_ok_if_nothing_is_unsaved_or_there_are_no_checkpoints() {
    let cases = [case("saved", [0], true), case("no checkpoints", 1..4, false)];
    check_cases(0..4, &cases, |world, has_checkpoints| async move {
        let table = Table::default();
        let saving = in_table(64, &table, secs(1));
        let program = move |host: &Host| match has_checkpoints {
            true => saving(host),
            false => Ok(shards(host.spread(64)?.keep(empty)?)),
        };
        let hosts = if has_checkpoints { 1 } else { 5 };
        let deployment = Deployment::new(&world, (hosts, Replicas::None), program).await;
        change_twice(&world, &deployment, 64).await;
        world.run_for(secs(2)).await;

        table.rows().is_down = true;
        let skew = [0, 1, 500, 3_000][world.choose(4) as usize];
        assert_eq!(deployment.stop(&Vec::from_iter(0..hosts), millis(skew)).await, NO_ERRORS);
    });
}

#[test]
fn a_node_that_withdraws_keeps_its_states_while_the_database_is_down() {
    check(0..1, |world| async move {
        let table = Table::default();
        let program = in_table(8, &table, HOUR);
        let deployment = Deployment::new(&world, (1, Replicas::None), program).await;
        let keys = change_twice(&world, &deployment, 8).await;

        table.rows().is_down = true;
        let host = deployment.host(0);
        host.spread(8).expect("it is open").withdraw();
        world.run_for(secs(40)).await;
        table.rows().is_down = false;
        host.spread(8).expect("it competes again");
        assert_eq!(deployment.count_at(&keys, 0, 2).await, 8);
    });
}

#[test]
#[ignore = "slow"]
fn thousands_of_small_slots_far_apart_stop_and_start_quickly() {
    check(0..1, |world| async move {
        let program = in_store(4_096, 0, HOUR);
        let deployment = Deployment::new(&world, (3, Replicas::InMemory), program).await;
        let keys = change_twice(&world, &deployment, 4_096).await;
        world.now_goes_wrong().delay(millis(80), millis(0));
        world.run_for(secs(2)).await;

        let began = world.now();
        assert_eq!(deployment.stop(&ALL, secs(0)).await, NO_ERRORS);
        let took = world.now() - began;
        assert!(took < secs(1), "the stop takes {took:?}");

        deployment.start(&ALL).await;
        let took = deployment.until_served(&keys).await;
        assert!(took < secs(9), "the start takes {took:?}");
    });
}

#[test]
#[ignore = "slow"]
fn a_leave_fails_if_the_link_is_too_slow_for_a_state_without_checkpoints() {
    check(0..1, |world| async move {
        let program =
            |host: &Host| Ok(shards(host.spread(1)?.keep(async |_| Ok(shard_of(3_000_000)))?));
        let deployment = Deployment::new(&world, (3, Replicas::None), program).await;
        let holder = ALL.into_iter().find(|host| deployment.held(*host) > 0).expect("one holds");

        world.now_goes_wrong().links(Quality { bandwidth: Some(50_000), ..Quality::default() });
        let errors = deployment.stop(&[holder], secs(0)).await;
        assert!(errors.len() == 1 && errors[0].contains("are lost"), "{errors:?}");
    });
}

#[test]
#[ignore = "slow"]
fn a_loss_in_an_operators_leave_fails_the_run_when_that_ends() {
    check(0..1, |world| async move {
        let table = Table::default();
        let deployment =
            Deployment::new(&world, (1, Replicas::None), in_table(8, &table, HOUR)).await;
        change_twice(&world, &deployment, 8).await;

        table.rows().is_down = true;
        let node = deployment.host(0).node;
        node.runtime().spawn(async move { _ = node.leave().await });
        world.run_for(secs(15)).await;

        let errors = deployment.stop(&[0], secs(0)).await;
        assert!(errors.len() == 1 && errors[0].contains("are lost"), "{errors:?}");
    });
}

/// The states crowd out the votes, so the leaver may not learn that its last state has arrived. Its
/// `run` then fails, because it cannot know.
#[test]
#[ignore = "slow"]
fn a_slow_hand_over_loses_nothing_although_the_database_is_down() {
    let cases = in_turn("bandwidth", [110_000, 140_000, 170_000]);
    check_cases(0..3, &cases, |world, bandwidth| async move {
        let table = Table::default();
        let own_table = table.clone();
        let program = move |host: &Host| {
            let load = async |_| Ok(shard_of(100_000));
            Ok(shards(host.spread(48)?.keep_with_checkpoints(own_table.clone(), HOUR, load)?))
        };
        let deployment = Deployment::new(&world, (3, Replicas::None), program).await;
        let keys = change_twice(&world, &deployment, 48).await;

        table.rows().is_down = true;
        world.now_goes_wrong().links(Quality { bandwidth: Some(bandwidth), ..Quality::default() });
        deployment.stop(&[2], secs(0)).await;

        table.rows().is_down = false;
        assert_eq!(deployment.count_at(&keys, 0, 2).await, 48);
    });
}

#[test]
#[ignore = "slow"]
fn a_majority_that_is_only_slow_excuses_no_loss() {
    check(0..1, |world| async move {
        let program = in_store(12, 600_000, HOUR);
        let deployment = Deployment::new(&world, (3, Replicas::InMemory), program).await;
        let keys = change_twice(&world, &deployment, 12).await;

        world.now_goes_wrong().links(Quality { bandwidth: Some(60_000), ..Quality::default() });
        let errors = deployment.stop(&[2], secs(0)).await;
        let kept = deployment.count_at(&keys, 0, 2).await;
        assert!(
            kept == 12 || !errors.is_empty(),
            "`run` is `Ok`, and {kept} of 12 states are kept"
        );
    });
}

/// A counter beside a list that can be too deep for CBOR.
#[derive(Default, Serialize, Deserialize)]
struct Nested {
    count: u64,
    next: Option<Box<Self>>,
}

async fn too_deep(_: Loading) -> Result<Nested, BoxError> {
    let wrap = |inner, _| Nested { count: 0, next: Some(Box::new(inner)) };
    Ok((0..300).fold(Nested::default(), wrap))
}

fn nested(kept: Kept<Nested>) -> Add {
    Arc::new(move |key, amount| {
        kept.with(key, |state| {
            state.count += amount;
            state.count
        })
    })
}

#[test]
#[ignore = "slow"]
fn a_state_that_cannot_travel_is_served_on_and_fails_the_leave_that_drops_it() {
    #[derive(Clone, Copy, PartialEq)]
    enum State {
        Deep,
        DeepWithCheckpoints,
        Large,
    }

    let cases = [
        case("nested 300 deep", [0], State::Deep),
        case("nested 300 deep, with checkpoints", [1], State::DeepWithCheckpoints),
        case("17 MiB", [2], State::Large),
    ];
    check_cases(0..3, &cases, |world, state| async move {
        let warnings = Log::warnings();
        let program = move |host: &Host| {
            let slots = host.spread(4)?;
            let large = async |_| Ok::<Shard, BoxError>(shard_of(17 << 20));
            Ok(match state {
                State::Deep => nested(slots.keep(too_deep)?),
                State::DeepWithCheckpoints => {
                    nested(slots.keep_with_checkpoints(Table::default(), secs(1), too_deep)?)
                }
                State::Large => shards(slots.keep(large)?),
            })
        };
        let deployment = Deployment::new(&world, (3, Replicas::None), program).await;
        let keys = deployment.keys(4);
        let holder = ALL.into_iter().find(|host| deployment.held(*host) > 0).expect("one holds");

        // The slots of a killed node go to the others, and should then return to it.
        world.now_goes_wrong().kill(holder);
        world.run_for(secs(7)).await;
        assert_eq!(deployment.count_at(&keys, 1, 1).await, 4);
        deployment.start(&[holder]).await;
        world.run_for(secs(10)).await;
        assert_eq!(deployment.count_at(&keys, 1, 2).await, 4, "a join has lost states");

        let failures = |host| deployment.metric(host, "chinwag_leases_hand_overs_failed_total");
        assert!(ALL.iter().all(|host| deployment.unready(*host).is_none()));
        if state != State::Large {
            assert!(ALL.into_iter().map(failures).sum::<u64>() > 0);
            let lines = warnings.take("cannot be encoded");
            assert!(lines.first().is_some_and(|line| line.contains("slot=")), "{lines:?}");
        }

        let holder = ALL.into_iter().find(|host| deployment.held(*host) > 0).expect("one holds");
        let errors = deployment.stop(&[holder], secs(0)).await;
        assert!(errors.len() == 1 && errors[0].contains("are lost"), "{errors:?}");
    });
}
