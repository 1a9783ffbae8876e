//! When checkpoints are saved and loaded, with a program's own database.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use chinwag_sim::{World, check, millis, secs};
use chinwag_tests::log::Log;

use super::rig::{FATAL, KEYS, Rig, SLOTS, Size, empty, shards};
use super::table::Table;

const HOUR: Duration = Duration::from_hours(1);

async fn start(world: &World, size: Size, interval: Duration) -> (Rig, Table) {
    let table = Table::default();
    let own = table.clone();
    let rig = Rig::new(world, size, move |parts| {
        Ok(shards(parts.slots.keep_with_checkpoints(own.clone(), interval, empty)?))
    });
    (rig.await, table)
}

#[test]
fn a_state_is_saved_once_per_interval_and_only_if_it_has_changed() {
    check(0..1, |world| async move {
        let (rig, table) = start(&world, Size::plain(1), secs(2)).await;
        assert_eq!(table.rows().saves, 0);

        // The second round only reads.
        for amount in [1, 0] {
            for _ in 0..50 {
                rig.add("key", amount).await;
                world.run_for(millis(100)).await;
            }
            world.run_for(secs(2)).await;
            assert_eq!(table.rows().saves, 4, "at 0, 2, 4 and 6 s");
        }
    });
}

#[test]
fn a_hand_over_waits_for_no_checkpoint_and_its_heir_saves_the_state() {
    check(0..1, |world| async move {
        let (rig, table) = start(&world, Size::plain(2), HOUR).await;
        let key = rig.key_on(1);
        table.rows().delay = HOUR;
        rig.add(&key, 5).await;
        world.run_for(millis(100)).await;
        table.rows().delay = Duration::ZERO;

        let began = world.now();
        rig.stop(&[1]).await;
        assert!(world.now() < began + secs(1), "the leave has waited");
        rig.crash(0).await;
        assert_eq!(rig.add(&key, 0).await, 5);
    });
}

#[test]
fn a_failing_checkpoint_is_repeated_and_affects_only_its_slot() {
    check(0..1, |world| async move {
        let warnings = Log::warnings();
        let (rig, table) = start(&world, Size::plain(1), HOUR).await;
        let key = rig.key_of(3);
        table.rows().broken = Some(3);
        assert_eq!(rig.count_at(1, 1).await, KEYS);
        world.run_for(secs(1)).await;
        assert_eq!(table.rows().saves, SLOTS as usize - 1);
        assert_eq!(warnings.of(1, "saving its checkpoint has failed: the table is").len(), 1);
        table.rows().broken = None;
        world.run_for(secs(4)).await;

        table.rows().broken = Some(3);
        rig.crash(0).await;
        assert_eq!(rig.add(&rig.key_of(4), 0).await, 1);
        world.run_for(secs(3)).await;
        assert_eq!(rig.try_add(&key, 0), None, "the slot has fallen through to `load`");
        assert_eq!(warnings.of(1, "loading its checkpoint has failed: the table is").len(), 1);
        table.rows().broken = None;
        assert_eq!(rig.count_at(0, 1).await, KEYS);
    });
}

#[test]
fn a_save_that_hangs_is_logged_for_as_long_as_it_does() {
    check(0..1, |world| async move {
        let warnings = Log::warnings();
        let (rig, table) = start(&world, Size::plain(1), secs(1)).await;
        table.rows().delay = HOUR;
        rig.add("key", 1).await;

        world.run_for(secs(35)).await;
        assert_eq!(warnings.of(1, "saving its checkpoint takes over").len(), 3);
        assert_eq!(rig.try_add("key", 1), Some(2));
    });
}

#[test]
fn a_state_whose_closure_has_panicked_is_neither_saved_nor_handed_over() {
    check(0..1, |world| async move {
        let (rig, table) = start(&world, Size::plain(2), secs(1)).await;
        let key = rig.key_on(1);
        let panic = || catch_unwind(AssertUnwindSafe(|| rig.try_add(&key, FATAL))).is_err();
        assert_eq!(rig.count_at(1, 1).await, KEYS);
        world.run_for(secs(2)).await;

        assert!(panic());
        assert_eq!(rig.try_add(&key, 0), None);
        assert_eq!(rig.count_at(0, 1).await, KEYS, "the slot loads its checkpoint");
        world.run_for(secs(2)).await;

        // This time the node leaves before the slot has loaded again.
        table.rows().broken = Some(rig.parts(0).slots.slot_of(&key));
        assert!(panic());
        rig.stop(&[1]).await;
        table.rows().broken = None;
        assert_eq!(rig.count_at(0, 1).await, KEYS);
    });
}

#[test]
fn the_next_holder_waits_for_the_last_checkpoint_of_a_state_without_an_heir() {
    check(0..1, |world| async move {
        let (rig, table) = start(&world, Size::plain(1), HOUR).await;
        assert_eq!(rig.count_at(1, 1).await, KEYS);
        world.run_for(secs(1)).await;
        assert_eq!(rig.count_at(1, 2).await, KEYS);

        table.rows().delay = secs(2);
        let parts = rig.parts(0);
        parts.slots.withdraw();
        world.run_for(millis(100)).await;
        parts.leases.spread("counters", SLOTS).expect("it competes again");
        assert_eq!(rig.count_at(0, 2).await, KEYS);
    });
}

#[test]
#[ignore = "slow"]
fn a_node_that_leaves_without_a_majority_saves_its_states() {
    check(0..1, |world| async move {
        let (rig, table) = start(&world, Size::plain(3), HOUR).await;
        let key = rig.key_on(1);
        for _ in 0..2 {
            rig.add(&key, 1).await;
            world.run_for(millis(100)).await;
        }

        table.rows().delay = secs(2);
        world.now_goes_wrong().kill(0);
        rig.stop(&[1]).await;
        rig.start(0).await;
        assert_eq!(rig.add(&key, 0).await, 2);
    });
}
