//! `Replicated::catch_up`.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use chinwag::server::{CallInfo, Role};
use chinwag_openraft::{Replicated, Settings};
use chinwag_sim::{World, check, millis, secs};
use chinwag_tests::reports::assert_says;
use futures_util::future::join_all;

use crate::group::{Group, Refuse, VOTERS, drop_entries};
use crate::machine::{Map, put};

async fn stale(handle: &Replicated<Map>) -> Option<String> {
    handle.read_stale("a".into()).await.expect("it has a copy")
}

/// Records the methods of the calls that `host` makes from now on.
fn calls_of(world: &World, host: u32) -> Arc<Mutex<Vec<String>>> {
    let calls = Arc::<Mutex<Vec<String>>>::default();
    let noted = calls.clone();
    let note = Refuse(move |call: &CallInfo| {
        noted.lock().expect("whole").push(call.method().into());
        false
    });
    world.node(host).expect("it runs").add_interceptor(Role::Outbound, note);
    calls
}

#[test]
#[ignore = "slow"]
fn a_stale_read_then_has_the_latest_write_on_every_replica() {
    check(0..1, |world| async move {
        let group = Group::start(&world, 4, Settings::default().learner(true)).await;
        // The group is not founded yet, and the learner has no copy.
        group.on(3).catch_up().await.expect("a leader comes");
        let [leader, ..] = group.hosts().await;

        let mut missed = 0;
        for (round, host) in (0..4).cycle().take(12).enumerate() {
            let value = Some(round.to_string());
            group.on(leader).write(put("a", &round.to_string())).await.expect("written");
            missed += usize::from(group.map(host).get("a") != value);

            let began = world.now();
            group.on(host).catch_up().await.expect("a majority runs");
            assert!(world.now() - began < millis(20), "it has waited for a heartbeat");
            assert_eq!(stale(&group.on(host)).await, value);
        }
        assert!(missed > 0, "no replica was behind");
    });
}

/// A leader on release 0.2.0 answers probes, but no new method.
#[test]
fn many_calls_share_a_few_probes_and_need_no_other_method() {
    check(0..1, |world| async move {
        let (group, [_, follower, _]) = Group::formed(&world).await;
        let handle = group.on(follower);
        let calls = calls_of(&world, follower);
        for result in join_all((0..500).map(|_| handle.catch_up())).await {
            result.expect("a majority runs");
        }

        let calls = calls.lock().expect("whole");
        assert_eq!(BTreeSet::from_iter(calls.iter().map(String::as_str)), ["probe"].into());
        assert!(calls.len() < 20, "{} probes", calls.len());
    });
}

#[test]
#[ignore = "slow"]
fn a_leader_that_is_cut_off_fails_and_the_others_go_on() {
    check(0..2, |world| async move {
        let (group, [leader, one, other]) = Group::formed(&world).await;
        world.now_goes_wrong().partition([leader], [one, other]);
        world.run_for(millis(1)).await;

        // The leader does not know yet that it is alone.
        let alone = group.on(leader).timeout(millis(500)).catch_up().await;
        assert_says(
            &alone.expect_err("it has no majority").message,
            &["no leader with a majority"],
        );

        group.on(one).catch_up().await.expect("the others elect a leader");
        group.on(one).write(put("a", "new")).await.expect("written");
        group.on(other).catch_up().await.expect("a majority runs");
        assert_eq!(stale(&group.on(other)).await.as_deref(), Some("new"));
    });
}

#[test]
fn a_replica_that_gets_no_entries_and_a_handle_without_a_replica_fail() {
    check(0..1, |world| async move {
        let (group, [leader, follower, _]) = Group::formed(&world).await;
        drop_entries(&world, leader, follower);
        group.on(leader).write(put("a", "1")).await.expect("written");
        let behind = group.on(follower).timeout(millis(500)).catch_up().await;
        assert_says(&behind.expect_err("it lacks the write").message, &["has not applied"]);

        group.on(follower).stop().await;
        let client = Replicated::client(&world.node(leader).expect("it runs"), VOTERS);
        for handle in [group.on(follower), client] {
            let refused = handle.catch_up().await.expect_err("it has no replica");
            assert_says(&refused.message, &["no running replica"]);
        }
    });
}

#[test]
#[ignore = "slow"]
fn no_acknowledged_write_is_missed_while_leaders_pause_and_are_cut_off() {
    check(0..2, |world| async move {
        let (group, _) = Group::formed(&world).await;
        let end = world.now() + secs(20);
        for at in 0..4 {
            let host = world.choose(3);
            let fault = world.at(world.now() + secs(5 * at)).lasting(secs(3));
            if at % 2 == 0 {
                fault.pause(host);
            } else {
                fault.partition([host], (0..3).filter(|other| *other != host));
            }
        }

        // Each host writes a key of its own, and checks the keys of all.
        let acknowledged = [0, 1, 2].map(|_| Mutex::new(0_u32));
        let run = async |host: u32| {
            let handle = group.on(host).timeout(secs(1));
            let mut checks = 0;
            for value in (1_u32..).take_while(|_| world.now() < end) {
                if handle.write(put(&format!("{host} {value}"), "")).await.is_ok() {
                    *acknowledged[host as usize].lock().expect("whole") = value;
                }
                world.run_for(millis(100)).await;

                let needed = acknowledged.each_ref().map(|last| *last.lock().expect("whole"));
                if handle.catch_up().await.is_ok() {
                    checks += 1;
                    for (writer, value) in needed.into_iter().enumerate().filter(|it| it.1 > 0) {
                        let found = group.map(host).get(&format!("{writer} {value}"));
                        assert!(found.is_some(), "host {host} misses an acknowledged write");
                    }
                }
            }
            checks
        };
        assert!(join_all([0, 1, 2].map(run)).await.iter().all(|checks| *checks > 20));
    });
}
