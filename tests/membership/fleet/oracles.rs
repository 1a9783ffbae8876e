//! Tests that each oracle can fail, by making the simulated cluster differ from [`Fleet`]'s model.

use chinwag::Config;
use chinwag_sim::{check, secs};

use super::pods::{Fleet, hold};

fn assert_caught(oracle: &str, sabotage: impl AsyncFn(&mut Fleet) + Sync) {
    let sabotage = &sabotage;
    check(0..1, |world| async move {
        let mut fleet = Fleet::start(&world, Config::local(), 4, 0).await;
        hold(fleet.check_views());
        sabotage(&mut fleet).await;
        assert_eq!(fleet.settle().await.expect_err("an oracle fails").0, oracle);
    });
}

#[test]
fn a_leave_that_ends_as_a_death_is_caught() {
    assert_caught("leave_is_no_death", async |fleet| {
        fleet.vanish(&[3]);
        fleet.left.insert(3, fleet.world.now());
    });
}

#[test]
fn a_member_that_returns_is_caught() {
    assert_caught("stays_gone", async |fleet| {
        fleet.scale_in(&[3], secs(0));
        hold(fleet.settle().await);
        fleet.world.start(3).await;
    });
}

#[test]
fn a_view_with_too_few_or_too_many_is_caught() {
    assert_caught("view_is_right", async |fleet| {
        fleet.world.now_goes_wrong().partition([0, 1], [2, 3]);
    });
    assert_caught("view_is_right", async |fleet| fleet.apart.extend([2, 3]));
}

#[test]
fn a_lone_node_that_stays_ready_is_caught() {
    assert_caught("cut_off", async |fleet| fleet.apart.extend([0]));
}
