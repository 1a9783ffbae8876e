//! Replicas that follow without a vote, and reads of a replica's own state.

use chinwag::Node;
use chinwag_openraft::{RedbLog, Replicated, Settings};
use chinwag_sim::{check, millis, secs};

use crate::founding::nodes;
use crate::group::{Group, is_ready};
use crate::machine::{Map, put};
use crate::shards::NO_VOTERS;

async fn stale(handle: &Replicated<Map>) -> String {
    handle.read_stale("a".into()).await.expect("read").expect("a value")
}

async fn start_learner(node: &Node) -> Replicated<Map> {
    let (log, settings) =
        (RedbLog::in_memory(), Settings::default().may_found(false).learner(true));
    Replicated::start_with(node, NO_VOTERS, log, Map::default(), settings).await.expect("it starts")
}

#[test]
#[ignore = "slow"]
fn a_learner_follows_through_changes_of_the_voters_and_counts_in_no_majority() {
    check(0..1, |world| async move {
        let group = Group::start(&world, 4, Settings::default().learner(true)).await;
        for (voters, learners) in [([1, 2], [3, 4]), ([1, 4], [2, 3]), ([1, 2], [3, 4])] {
            group.on(0).set_voters(voters).await.expect("changed");
            group.on(0).write(put("a", &voters[1].to_string())).await.expect("written");
            world.run_for(secs(3)).await;
            assert_eq!(group.on(0).report().await.expect("a leader").learners, learners.into());
            for host in 0..4 {
                assert_eq!(stale(&group.on(host)).await, voters[1].to_string());
                assert!(is_ready(&world, host));
            }
        }
        world.now_goes_wrong().kill(1);
        world.run_for(millis(1)).await;
        group.on(3).timeout(secs(6)).write(put("a", "lost")).await.expect_err("one of two voters");
        assert_eq!([stale(&group.on(0)).await, stale(&group.on(3)).await], ["2", "2"]);
        assert!(!is_ready(&world, 3));
    });
}

#[test]
#[ignore = "slow"]
fn learners_that_stop_or_die_delay_no_write_and_are_dropped() {
    check(0..1, |world| async move {
        nodes(&world, 3).await;
        let node = |host| world.node(host).expect("it runs");
        let voter = Replicated::start(&node(0), [1], RedbLog::in_memory(), Map::default()).await;
        let voter = voter.expect("it starts");
        voter.write(put("a", "1")).await.expect("written");
        let [stopped, killed] = [start_learner(&node(1)).await, start_learner(&node(2)).await];
        assert_eq!([stale(&stopped).await, stale(&killed).await], ["1", "1"]);

        stopped.stop().await;
        world.now_goes_wrong().kill(2);
        world.run_for(millis(1)).await;
        voter.timeout(millis(50)).write(put("a", "2")).await.expect("it needs no learner");
        for handle in [stopped, killed, Replicated::client(&node(0), [1])] {
            let refused = handle.read_stale("a".into()).await.expect_err("no replica");
            assert!(refused.message.contains("no running replica"), "{refused}");
        }
        world.run_for(secs(5)).await;
        assert!(voter.report().await.expect("a leader").behind.keys().eq(&[1]));
        assert_eq!(stale(&start_learner(&node(1)).await).await, "2");
    });
}
