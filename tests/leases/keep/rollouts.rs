//! A rollout changes the type of the state.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use chinwag::messages::Cbor;
use chinwag::{NodeRuntime, View, message};
use chinwag_leases::{BoxError, Lease, Loading, NotHolder};
use chinwag_sim::{check, secs};
use chinwag_tests::log::Log;
use serde::{Deserialize, Serialize};

use super::rig::{Add, Counts, KEYS, Parts, Rig, Shard, Size, adder, empty, shards};
use super::table::Table;

fn plain(parts: Parts) -> Result<Add, BoxError> {
    Ok(shards(parts.slots.keep(empty)?))
}

#[derive(Default, Serialize, Deserialize)]
struct Wider {
    #[serde(default)]
    errors: u64,
    counts: Counts,
}

#[derive(Default, Serialize, Deserialize)]
struct Renamed {
    sums: Counts,
}

async fn rename(slot: Loading) -> Result<Renamed, BoxError> {
    let old = slot.inherit::<Cbor<Shard>>()?;
    Ok(Renamed { sums: old.map(|old| old.counts.clone()).unwrap_or_default() })
}

#[message]
#[derive(Default)]
struct Message {
    counts: Counts,
}

/// The program of a user who takes the leases, and hands a message over.
fn by_hand(parts: Parts) -> Result<Add, BoxError> {
    type States = Arc<Mutex<BTreeMap<u32, Message>>>;

    async fn hold(states: States, mut lease: Lease) {
        let inherited = lease.inherit::<Message>().unwrap_or(None);
        let state = inherited.map(View::into_owned).transpose().expect("valid");
        states.lock().expect("whole").insert(lease.slot(), state.unwrap_or_default());
        lease.ending().await;
        let state = states.lock().expect("whole").remove(&lease.slot());
        _ = lease.hand_over(&state.expect("it was inserted")).await;
    }

    let states = States::default();
    let (slots, own) = (parts.slots.clone(), states.clone());
    parts.runtime.spawn(async move {
        while let Some(lease) = slots.next().await {
            NodeRuntime::current().spawn(hold(own.clone(), lease));
        }
    });
    Ok(Arc::new(move |key, amount| {
        let mut states = states.lock().expect("whole");
        let state = states.get_mut(&parts.slots.check(key)?.slot).ok_or_else(NotHolder::default)?;
        let sum = state.counts.entry(key.to_owned()).or_default();
        *sum += amount;
        Ok(*sum)
    }))
}

#[test]
#[ignore = "slow"]
fn a_new_field_loses_no_count_in_a_canary_a_rollout_and_a_rollback() {
    check(0..1, |world| async move {
        let rig = Rig::new(&world, Size { voters: 3, ..Size::plain(3) }, plain).await;
        let mut sum = 1;
        assert_eq!(rig.count_at(1, sum).await, KEYS);

        // The canary on host 2 restarts once more, so that its slots go to the old program.
        rig.install(|parts| {
            Ok(adder(parts.slots.keep(empty::<Wider>)?, |state| &mut state.counts))
        });
        for (step, host) in [2, 2, 1, 0, 0, 1, 2].into_iter().enumerate() {
            if step == 4 {
                rig.install(plain);
            }
            rig.roll(host).await;
            sum += 1;
            assert_eq!(rig.count_at(1, sum).await, KEYS, "after step {step}");
        }
    });
}

#[test]
fn load_inherits_the_message_of_a_program_without_keep_even_after_a_failure() {
    check(0..1, |world| async move {
        let rig = Rig::new(&world, Size::plain(2), by_hand).await;
        assert_eq!(rig.count_at(1, 1).await, KEYS);

        let works_at = world.now() + secs(9);
        let own = world.clone();
        rig.install(move |parts| {
            let world = own.clone();
            let load = move |slot: Loading| {
                let works = world.now() >= works_at;
                async move {
                    let old = slot.inherit::<Message>()?.ok_or("it has no state")?.into_owned()?;
                    if works { Ok(Shard { counts: old.counts }) } else { Err("not yet".into()) }
                }
            };
            Ok(shards(parts.slots.keep(load)?))
        });
        rig.roll(1).await;
        let key = rig.key_on(1);
        assert_eq!(rig.try_add(&key, 1), None);

        // States that `load` has not converted go back as they are.
        rig.stop(&[1]).await;
        assert_eq!(rig.count_at(1, 2).await, KEYS);
        rig.start(1).await;
        world.run_for(secs(7)).await;
        assert_eq!((rig.holder(&key), rig.count_at(1, 3).await), (Some(1), KEYS));
    });
}

#[test]
fn a_message_that_load_does_not_inherit_stops_its_slot_and_goes_back_unchanged() {
    check(0..1, |world| async move {
        let warnings = Log::warnings();
        let rig = Rig::new(&world, Size::plain(2), by_hand).await;
        assert_eq!(rig.count_at(1, 1).await, KEYS);

        rig.install(plain);
        rig.roll(1).await;
        assert_eq!(rig.try_add(&rig.key_on(1), 0), None);
        assert_eq!(warnings.of(2, "did not inherit it: its holder did not use `keep`").len(), 1);
        assert!(!world.node(1).expect("it runs").readiness().is_ready());

        rig.stop(&[1]).await;
        assert_eq!(rig.count_at(0, 1).await, KEYS);
    });
}

#[test]
fn a_program_without_keep_warns_of_the_states_that_it_never_takes() {
    check(0..1, |world| async move {
        let warnings = Log::warnings();
        let rig = Rig::new(&world, Size::plain(2), plain).await;
        rig.install(by_hand);
        rig.roll(1).await;

        rig.parts(1).slots.withdraw();
        world.run_for(secs(1)).await;
        assert_eq!(warnings.of(2, "never taken: it has another layout").len(), 1);
    });
}

#[test]
fn a_checkpoint_of_another_type_is_not_served_until_load_inherits_it() {
    check(0..1, |world| async move {
        let (warnings, table) = (Log::warnings(), Table::default());
        let own = table.clone();
        let rig = Rig::new(&world, Size::plain(1), move |parts| {
            Ok(shards(parts.slots.keep_with_checkpoints(own.clone(), secs(1), empty)?))
        });
        let rig = rig.await;
        assert_eq!(rig.count_at(1, 1).await, KEYS);
        world.run_for(secs(1)).await;

        let own = table.clone();
        rig.install(move |parts| {
            let kept = parts.slots.keep_with_checkpoints(own.clone(), secs(1), empty::<Renamed>)?;
            Ok(adder(kept, |state| &mut state.sums))
        });
        rig.crash(0).await;
        world.run_for(secs(8)).await;
        assert_eq!((rig.holder("0"), rig.try_add("0", 1)), (Some(0), None));
        assert_eq!(warnings.of(1, "did not inherit it: missing field `sums`").len(), 1);

        rig.install(move |parts| {
            let kept = parts.slots.keep_with_checkpoints(table.clone(), secs(1), rename)?;
            Ok(adder(kept, |state| &mut state.sums))
        });
        rig.crash(0).await;
        assert_eq!(rig.count_at(1, 2).await, KEYS);
    });
}

#[test]
fn load_inherits_a_type_that_ignores_a_field_of_an_unreadable_state_with_a_warning() {
    check(0..1, |world| async move {
        let warnings = Log::warnings();
        let wider =
            |parts: Parts| Ok(adder(parts.slots.keep(empty::<Wider>)?, |it| &mut it.counts));
        let rig = Rig::new(&world, Size::plain(2), wider).await;
        assert_eq!(rig.count_at(1, 1).await, KEYS);

        rig.install(|parts| Ok(adder(parts.slots.keep(rename)?, |state| &mut state.sums)));
        rig.roll(1).await;
        assert_eq!(rig.count_at(0, 1).await, KEYS);
        assert_eq!(warnings.of(2, "loses the unknown field `errors`").len(), 1);
    });
}
