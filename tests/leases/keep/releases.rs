//! A release changes the type of the state, or the number of slots.

use std::collections::BTreeSet;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};

use chinwag::messages::Cbor;
use chinwag_leases::{BoxError, Loading};
use chinwag_sim::{check, secs};
use chinwag_tests::cases::{case, check_cases};
use chinwag_tests::log::Log;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::deployment::{Deployment, Host, Replicas};
use super::programs::in_store;
use super::rig::{Add, Counts, Shard, adder, empty};
use super::table::Table;

const SLOTS: u32 = 12;
const ALL: [u32; 3] = [0, 1, 2];

/// Returns a program whose state `S` has its counters at `counts`, with checkpoints in `table` if
/// there is one.
fn release<S, F>(
    table: Option<Table>,
    load: impl Fn(Loading) -> F + Clone + Send + Sync + 'static,
    counts: fn(&mut S) -> &mut Counts,
) -> impl Fn(&Host) -> Result<Add, BoxError>
where
    S: Serialize + DeserializeOwned + Send + 'static,
    F: Future<Output = Result<S, BoxError>> + Send + 'static,
{
    move |host| {
        let slots = host.spread(SLOTS)?;
        let kept = match table.clone() {
            Some(table) => slots.keep_with_checkpoints(table, secs(3_600), load.clone())?,
            None => slots.keep(load.clone())?,
        };
        Ok(adder(kept, counts))
    }
}

#[derive(Default, Serialize, Deserialize)]
struct WithoutDefault {
    counts: Counts,
    errors: u64,
}

#[test]
#[ignore = "slow"]
fn a_state_that_a_release_cannot_read_waits_for_the_rollback() {
    let cases = [case("in memory", [0], false), case("with checkpoints and a stop", [1], true)];
    check_cases(0..2, &cases, |world, has_checkpoints| async move {
        let table = has_checkpoints.then(Table::default);
        let old = || release(table.clone(), empty::<Shard>, |state| &mut state.counts);
        let deployment = Deployment::new(&world, (3, Replicas::None), old()).await;
        let keys = deployment.keys(SLOTS);
        for sum in 1..=2 {
            assert_eq!(deployment.count_at(&keys, 1, sum).await, keys.len());
            world.run_for(secs(1)).await;
        }

        deployment.install(release(table.clone(), empty::<WithoutDefault>, |it| &mut it.counts));
        for host in ALL {
            deployment.roll(host).await;
            assert!(deployment.add(&keys, 0).iter().all(|sum| *sum == 2), "counts are lost");
            let why = deployment.unready(host).expect("the node is unready");
            assert!(why.contains("slots counters") && why.contains("field `errors`"), "{why}");
        }
        assert_eq!(deployment.add(&keys, 0).len(), 0);

        deployment.install(old());
        if has_checkpoints {
            assert_eq!(deployment.stop(&ALL, secs(0)).await, [""; 0]);
            deployment.start(&ALL).await;
        } else {
            for host in ALL {
                deployment.roll(host).await;
            }
        }
        assert_eq!(deployment.count_at(&keys, 0, 2).await, keys.len());
        world.run_for(secs(3)).await;
        assert!(ALL.iter().all(|host| deployment.unready(*host).is_none()));
    });
}

/// Three releases, of which each replaces the field of the one before. Each has a default, so every
/// release decodes the state of every other.
#[derive(Default, Serialize, Deserialize)]
struct First {
    #[serde(default)]
    counts: Counts,
}

#[derive(Default, Serialize, Deserialize)]
struct Second {
    #[serde(default)]
    sums: Counts,
}

#[derive(Default, Serialize, Deserialize)]
struct Third {
    #[serde(default)]
    totals: Counts,
}

/// Returns the counters in the state of any release.
fn inherited(slot: &Loading) -> Result<Counts, BoxError> {
    if let Some(old) = slot.inherit::<Cbor<First>>()? {
        return Ok(old.counts.clone());
    }
    if let Some(old) = slot.inherit::<Cbor<Second>>()? {
        return Ok(old.sums.clone());
    }
    Ok(slot.inherit::<Cbor<Third>>()?.map(|old| old.totals.clone()).unwrap_or_default())
}

fn numbered(number: u32, table: Option<Table>) -> impl Fn(&Host) -> Result<Add, BoxError> {
    let load_first = |slot| async move { Ok(First { counts: inherited(&slot)? }) };
    let load_second = |slot| async move { Ok(Second { sums: inherited(&slot)? }) };
    let load_third = |slot| async move { Ok(Third { totals: inherited(&slot)? }) };
    move |host| match number {
        1 => release(table.clone(), load_first, |state| &mut state.counts)(host),
        2 => release(table.clone(), load_second, |state| &mut state.sums)(host),
        _ => release(table.clone(), load_third, |state| &mut state.totals)(host),
    }
}

#[test]
#[ignore = "slow"]
fn load_converts_a_replaced_field_through_three_releases_and_their_rollbacks() {
    let cases = [case("by hand-overs", [0], false), case("by checkpoints", [1], true)];
    check_cases(0..2, &cases, |world, has_checkpoints| async move {
        let table = has_checkpoints.then(Table::default);
        let deployment = Deployment::new(&world, (3, Replicas::None), numbered(1, table.clone()));
        let deployment = deployment.await;
        let keys = deployment.keys(SLOTS);
        assert_eq!(deployment.count_at(&keys, 1, 1).await, keys.len());

        for (sum, number) in (2..).zip([2, 3, 2, 1, 3]) {
            deployment.install(numbered(number, table.clone()));
            if has_checkpoints {
                assert_eq!(deployment.stop(&ALL, secs(0)).await, [""; 0]);
                deployment.start(&ALL).await;
            } else {
                for host in ALL {
                    deployment.roll(host).await;
                }
            }
            assert_eq!(deployment.count_at(&keys, 1, sum).await, keys.len(), "release {number}");
        }
    });
}

#[test]
#[ignore = "slow"]
fn a_conversion_of_a_replaced_field_that_fails_for_a_while_is_repeated() {
    let cases = [case("by hand-overs", [0], false), case("by checkpoints", [1], true)];
    check_cases(0..2, &cases, |world, has_checkpoints| async move {
        let table = has_checkpoints.then(Table::default);
        let deployment = Deployment::new(&world, (3, Replicas::None), numbered(1, table.clone()));
        let deployment = deployment.await;
        let keys = deployment.keys(SLOTS);
        assert_eq!(deployment.count_at(&keys, 7, 7).await, keys.len());

        let is_down = Arc::new(AtomicBool::new(true));
        let is_database_down = is_down.clone();
        let tried = Arc::new(Mutex::new(BTreeSet::new()));
        let load = move |slot: Loading| {
            let is_down = is_database_down.load(Relaxed);
            let is_first = tried.lock().expect("no panic").insert((slot.slot(), slot.token()));
            async move {
                // The first call for a lease fails after it has inherited, and the others before.
                if is_down && !is_first {
                    return Err("no database".into());
                }

                let sums = inherited(&slot)?;
                if is_down { Err("no database".into()) } else { Ok(Second { sums }) }
            }
        };
        deployment.install(release(table, load, |state| &mut state.sums));
        if has_checkpoints {
            assert_eq!(deployment.stop(&ALL, secs(0)).await, [""; 0]);
            deployment.start(&ALL).await;
        } else {
            deployment.roll(0).await;
        }

        world.run_for(secs(12)).await;
        assert!(deployment.add(&keys, 0).iter().all(|sum| *sum == 7), "counts are lost");
        let why = deployment.unready(0).expect("the node is unready");
        assert!(why.contains("no database") && why.contains("field `counts`"), "{why}");

        is_down.store(false, Relaxed);
        assert_eq!(deployment.count_at(&keys, 0, 7).await, keys.len());
    });
}

#[derive(Default, Serialize, Deserialize)]
struct Wider {
    counts: Counts,
    #[serde(default)]
    errors: u64,
}

#[test]
#[ignore = "slow"]
fn a_rollback_drops_a_field_with_a_warning_if_load_fails_or_asks_for_an_older_type() {
    async fn load(slot: Loading) -> Result<Shard, BoxError> {
        assert!(slot.inherit::<Cbor<Second>>()?.is_none(), "that type would lose the counters");
        if slot.slot().is_multiple_of(2) { Err("no database".into()) } else { Ok(Shard::default()) }
    }

    check(0..1, |world| async move {
        let warnings = Log::warnings();
        let wider = release(None, empty::<Wider>, |state| &mut state.counts);
        let deployment = Deployment::new(&world, (3, Replicas::None), wider).await;
        let keys = deployment.keys(SLOTS);
        assert_eq!(deployment.count_at(&keys, 1, 1).await, keys.len());

        deployment.install(release(None, load, |state| &mut state.counts));
        for host in ALL {
            deployment.roll(host).await;
            assert_eq!(deployment.unready(host), None);
        }
        assert_eq!(deployment.count_at(&keys, 0, 1).await, keys.len());
        assert!(!warnings.of(1, "loses the unknown field `errors`").is_empty());
    });
}

#[test]
#[ignore = "slow"]
fn a_name_whose_checkpoints_have_another_count_is_not_served() {
    check(0..1, |world| async move {
        let deployment = Deployment::new(&world, (3, Replicas::OnDisk), in_store(64, 0, secs(1)));
        let deployment = deployment.await;
        let keys = deployment.keys(64);
        assert_eq!(deployment.count_at(&keys, 1, 1).await, 64);

        assert_eq!(deployment.stop(&ALL, secs(0)).await, [""; 0]);
        deployment.install(in_store(128, 0, secs(1)));
        deployment.start(&ALL).await;
        world.run_for(secs(12)).await;
        assert_eq!(deployment.add(&keys, 0).len(), 0);
        for host in ALL {
            let why = deployment.unready(host).expect("the node is unready");
            assert!(why.contains("are for 64 slots, not 128"), "{why}");
        }

        assert_eq!(deployment.stop(&ALL, secs(0)).await, [""; 0]);
        deployment.install(in_store(64, 0, secs(1)));
        deployment.start(&ALL).await;
        assert_eq!(deployment.count_at(&keys, 0, 1).await, 64);
    });
}
