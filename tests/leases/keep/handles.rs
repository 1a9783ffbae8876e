//! A slow or broken `load`, and the life of a `Kept`.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use chinwag::NodeRuntime;
use chinwag_leases::Loading;
use chinwag_sim::{Finding, check, millis, secs};
use chinwag_tests::log::Log;

use super::rig::{KEYS, Parts, Rig, SLOTS, Shard, Size, empty, shards};
use crate::stories::cluster;

#[test]
fn a_slow_a_failing_and_a_panicking_load_affect_only_their_slots() {
    check(0..1, |world| async move {
        world.tolerate(Finding::Panic);
        let (warnings, is_broken) = (Log::warnings(), Arc::new(AtomicBool::new(true)));
        let own = is_broken.clone();
        let load = move |slot: Loading| {
            let is_broken = own.load(Relaxed);
            assert!(!is_broken || slot.slot() != 0, "no database");
            async move {
                match slot.slot() {
                    1 if is_broken => return Err("no database".into()),
                    2 => NodeRuntime::current().sleep(secs(20)).await,
                    _ => {}
                }
                Ok(Shard::default())
            }
        };
        let program = move |parts: Parts| Ok(shards(parts.slots.keep(load.clone())?));
        let rig = Rig::new(&world, Size::plain(1), program).await;
        world.run_for(secs(10)).await;

        let is_unserved = |slot: &u32| rig.try_add(&rig.key_of(*slot), 0).is_none();
        assert_eq!(Vec::from_iter((0..SLOTS).filter(is_unserved)), [0, 1, 2]);
        assert_eq!(warnings.of(1, "because `load` takes over 10s").len(), 1);
        assert!((3..=4).contains(&warnings.of(1, "no database").len()), "one in each term");

        is_broken.store(false, Relaxed);
        assert_eq!(rig.count_at(1, 1).await, KEYS);
    });
}

#[test]
fn a_name_has_one_keeper_whose_end_hands_the_state_over() {
    check(0..1, |world| async move {
        let (_, all) = cluster(&world, 3).await;
        let keep = |host: usize| all[host].elect("boss")?.keep(empty::<u64>);
        let first = keep(0).expect("it is the first");
        let error = keep(0).expect_err("it is the second").to_string();
        assert!(error.contains("keeps the slots of \"boss\" already"), "{error}");

        world.run_for(secs(6)).await;
        let second = keep(1).expect("it is the first there");
        world.run_for(secs(6)).await;
        assert_eq!(first.with("", |state| *state = 7), Ok(()));
        assert!(second.with("", |_| ()).is_err());

        drop(first);
        world.run_for(millis(100)).await;
        assert_eq!(second.with("", |state| *state), Ok(7));

        drop(second);
        let third = keep(1).expect("the name is free");
        world.run_for(secs(1)).await;
        assert_eq!(third.with("", |state| *state), Ok(7));

        let nested = catch_unwind(AssertUnwindSafe(|| third.with("", |_| third.with("", |_| ()))));
        let panic = nested.expect_err("it does not deadlock");
        assert!(panic.downcast_ref::<&str>().is_some_and(|text| text.contains("inside `Kept")));
        world.run_for(millis(100)).await;
        assert_eq!(third.with("", |state| *state), Ok(0));
    });
}
