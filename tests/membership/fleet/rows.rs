//! Fixed scenarios in which many members change at once.

use std::time::Duration;

use chinwag::Config;
use chinwag::cluster::State;
use chinwag::monitoring::Health;
use chinwag_sim::{check, millis, secs};

use super::pods::{Fleet, hold};

/// §4.11.
#[test]
#[ignore = "slow"]
fn most_members_leave_at_once_and_none_is_declared_dead() {
    for (count, staying, spread) in [(12, 2, 0), (12, 2, 2), (40, 4, 0), (40, 4, 5)] {
        check(0..2, |world| async move {
            let mut fleet = Fleet::start(&world, Config::lan(), count, 0).await;
            fleet.scale_in(&Vec::from_iter(staying..count), millis(spread));
            hold(fleet.run_for(secs(2)).await);
            hold(fleet.check_views());
            assert!((staying..count).all(|host| world.node(host).is_none()), "all leaves are done");
            hold(fleet.settle().await);
        });
    }
}

/// §4.18.
#[test]
#[ignore = "slow"]
fn a_few_that_are_split_off_or_left_over_see_only_each_other() {
    check(0..1, |world| async move {
        let mut fleet = Fleet::start(&world, Config::lan(), 60, 0).await;
        fleet.split(&[7, 30, 59]);
        hold(fleet.settle().await);
        fleet.mend().await;
        hold(fleet.settle().await);
        fleet.vanish(&Vec::from_iter(0..54));
        hold(fleet.settle().await);
    });
}

/// §4.11.7.
#[test]
fn a_node_that_is_cut_off_leaves_at_once() {
    for cut_for in [12, 60] {
        check(0..1, |world| async move {
            let mut fleet = Fleet::start(&world, Config::lan(), 5, 0).await;
            fleet.split(&[4]);
            hold(fleet.run_for(secs(cut_for)).await);
            assert_eq!(fleet.node(4).health(), Health::CutOff);
            world.now_goes_wrong().leave(4);
            world.run_for(millis(10)).await;
            let report = futures_lite::future::poll_once(fleet.node(4).leave()).await;
            assert_eq!(report.map(|it| it.map(|it| it.acked)), Some(Ok(0)), "after {cut_for} s");
        });
    }
}

/// §4.7.2.
#[test]
fn a_node_that_restarts_learns_who_has_died_and_left() {
    check(0..3, |world| async move {
        let mut fleet = Fleet::start(&world, Config::lan(), 5, 0).await;
        fleet.vanish(&[4]);
        fleet.scale_in(&[3], Duration::ZERO);
        hold(fleet.settle().await);
        let node = world.restart(0).await;
        world.run_for(secs(1)).await;
        let gone = |it: &chinwag::cluster::GoneMember| (it.member.id.get(), it.member.state);
        let mut gone: Vec<_> = node.members().gone().iter().map(gone).collect();
        gone.sort_unstable();
        assert_eq!(gone, [(4, State::Left), (5, State::Dead)]);
    });
}

/// §4.9.13.
#[test]
#[ignore = "slow"]
fn a_suspended_host_brings_back_nobody_who_has_left() {
    // With the short lifetime, the tombstones expire before the new nodes start.
    for tombstone_lifetime in [secs(3_600), secs(40)] {
        check(0..2, |world| async move {
            let config = Config { tombstone_lifetime, ..Config::lan() };
            let mut fleet = Fleet::start(&world, config, 8, 6).await;
            fleet.suspend(&[7]);
            fleet.scale_in(&[3, 4, 5, 6], Duration::ZERO);
            hold(fleet.run_for(secs(60)).await);
            fleet.scale_out(6).await;
            hold(fleet.run_for(secs(2)).await);
            fleet.scale_in(&[0, 1, 2], Duration::ZERO);
            hold(fleet.settle().await);
            if tombstone_lifetime < secs(60) {
                // No node has tombstones for hosts 3 to 6, so host 7 declares them dead on
                // resuming.
                fleet.mend().await;
                fleet.ignore(7);
                return hold(fleet.run_for(secs(60)).await);
            }
            fleet.mend().await;
            hold(fleet.settle().await);
        });
    }
}

#[test]
fn the_last_node_after_a_scale_down_is_ready() {
    check(0..2, |world| async move {
        let mut fleet = Fleet::start(&world, Config::lan(), 4, 0).await;
        fleet.scale_in(&[0, 1, 3], secs(1));
        for _ in 0..60 {
            hold(fleet.run_for(millis(500)).await);
            assert_eq!(fleet.node(2).health(), Health::Ready);
        }
        hold(fleet.check_views());
    });
}
