//! Replicas on their way into and out of the voters.

use chinwag_openraft::{RedbLog, Replicated, Settings};
use chinwag_sim::{check, millis, secs};
use chinwag_tests::seeds;

use crate::founding::nodes;
use crate::group::{FILE, Group, id};
use crate::machine::{Map, put};

#[test]
fn a_leader_that_was_just_removed_leaves_at_once() {
    check(seeds!(quick: 1, whole: 4), |world| async move {
        let (group, [leader, second, third]) = Group::formed(&world).await;
        group.on(leader).set_voters([id(second), id(third)]).await.expect("changed");

        let began = world.now();
        world.node(leader).expect("it runs").leave().await.expect("it leaves");
        group.on(second).write(put("a", "1")).await.expect("the others have a leader");
        assert!(world.now() - began < millis(500), "{:?}", world.now() - began);
    });
}

#[test]
fn a_replica_that_is_no_voter_yet_names_the_remedy() {
    check(0..1, |world| async move {
        nodes(&world, 2).await;
        let start = async |host, voters: &[u64]| {
            let node = world.node(host).expect("it runs");
            let log = RedbLog::open_simulated(&world.disk(host), FILE).expect("it opens");
            let settings = Settings::default().may_found(host == 0);
            Replicated::start_with(&node, voters.to_vec(), log, Map::default(), settings).await
        };
        let first = start(0, &[1]).await.expect("it starts");
        first.write(put("a", "1")).await.expect("written");

        start(1, &[1, 2]).await.expect("it starts");
        let added = world.node(1).expect("it runs");
        let reason = added.ready(secs(3)).await.expect_err("it is no voter").to_string();
        assert!(reason.contains("`set_voters`"), "{reason}");

        first.set_voters([1, 2]).await.expect("changed");
        added.ready(secs(3)).await.expect("it votes");
    });
}

#[test]
fn too_many_voters_are_refused_at_once() {
    check(0..1, |world| async move {
        let (group, [_, follower, _]) = Group::formed(&world).await;
        let handle = group.on(follower).timeout(secs(2));
        for count in [65, 9_999] {
            let began = world.now();
            let refused = handle.set_voters(1..=count).await.expect_err("too many");
            assert!(refused.message.contains("at most 64 voters"), "{refused}");
            assert!(!refused.may_have_run() && world.now() - began < millis(10), "{refused}");
        }
    });
}

#[test]
#[ignore = "slow"]
fn as_many_absent_voters_as_allowed_disturb_no_write() {
    check(0..1, |world| async move {
        let (group, [_, follower, _]) = Group::formed(&world).await;
        let writer = group.writer(follower, millis(50));
        let handle = group.on(follower).timeout(secs(2));

        let refused = handle.set_voters(1..=64).await.expect_err("they do not exist");
        assert!(refused.message.contains("have not caught up"), "{refused}");
        writer.assert_undisturbed(&world).await;
        assert!(handle.report().await.expect("a leader").learners.is_empty());
    });
}
