//! `Replicated::watch`.

use chinwag_openraft::{Replicated, Settings, Watcher};
use chinwag_sim::{World, check, millis, secs};
use chinwag_tests::cases::{case, check_cases};
use chinwag_tests::reports::assert_says;
use futures_lite::future::or;
use futures_util::FutureExt as _;
use futures_util::future::{join, join_all};

use crate::group::{Group, VOTERS, host, id};
use crate::machine::{Map, put};

async fn next(watcher: &mut Watcher<Map>) -> Option<String> {
    watcher.next("a".into()).await.expect("the replica runs")
}

async fn assert_silent(world: &World, watcher: &mut Watcher<Map>) {
    let answered = async { panic!("nothing has changed: {:?}", next(watcher).await) };
    or(world.run_for(secs(3)), answered).await;
}

async fn write_all(handle: &Replicated<Map>, values: std::ops::Range<u32>) {
    for value in values {
        handle.write(put("a", &value.to_string())).await.expect("written");
    }
}

#[test]
fn voters_and_a_learner_see_the_state_and_then_each_change() {
    check(0..1, |world| async move {
        let group = Group::start(&world, 4, Settings::default().learner(true)).await;
        let mut watchers = [0, 1, 2, 3].map(|host| group.on(host).watch());
        assert_eq!(join_all(watchers.iter_mut().map(next)).await, [None, None, None, None]);

        let seen = join_all(watchers.iter_mut().map(next));
        let (seen, ()) = join(seen, write_all(&group.on(0), 0..1)).await;
        assert_eq!(seen, vec![Some("0".into()); 4]);

        // An entry without a command is no change, and a dropped wait loses none.
        group.on(0).set_voters(VOTERS).await.expect("they are the same");
        assert_silent(&world, &mut watchers[3]).await;
        write_all(&group.on(0), 1..2).await;
        assert_eq!(next(&mut watchers[3]).await.as_deref(), Some("1"));
    });
}

#[test]
#[ignore = "slow"]
fn a_slow_watcher_skips_to_the_newest_state_and_a_quick_one_sees_no_state_twice() {
    check(0..2, |world| async move {
        let (group, [leader, follower, _]) = Group::formed(&world).await;
        let [mut slow, mut quick] = [(); 2].map(|()| group.on(follower).watch());
        assert_eq!([next(&mut slow).await, next(&mut quick).await], [None, None]);

        // Concurrent writes are applied in batches.
        let handle = group.on(leader);
        let writes = async {
            join_all((1..6).map(|at| write_all(&handle, at * 10..at * 10 + 5))).await;
            write_all(&handle, 99..100).await;
        };
        let mut last = None::<String>;
        let reads = async {
            while last.as_deref() != Some("99") {
                let value = next(&mut quick).await;
                assert_ne!(value, last);
                last = value;
            }
        };
        join(writes, reads).await;

        assert_eq!(next(&mut slow).await.as_deref(), Some("99"));
        assert_silent(&world, &mut slow).await;
    });
}

#[test]
#[ignore = "slow"]
fn a_snapshot_is_a_change() {
    check(0..1, |world| async move {
        let group = Group::start(&world, 3, Settings::default().snapshot_every(4)).await;
        let [leader, follower, other] = group.hosts().await;
        let mut watcher = group.on(follower).watch();
        assert_eq!(next(&mut watcher).await, None);

        world.now_goes_wrong().lasting(secs(10)).partition([follower], [leader, other]);
        world.run_for(millis(1)).await;
        write_all(&group.on(leader), 0..20).await;
        // The snapshots go on, so that the follower gets no command after its own.
        for _ in 0..20 {
            group.on(leader).set_voters(VOTERS).await.expect("they are the same");
        }
        assert_eq!(next(&mut watcher).await.as_deref(), Some("19"));
    });
}

#[test]
#[ignore = "slow"]
fn a_watch_ends_when_its_replica_stops_is_removed_or_loses_its_node() {
    check(0..1, |world| async move {
        let (group, [leader, stopped, removed]) = Group::formed(&world).await;
        let end = async |host| {
            let mut watcher = group.on(host).watch();
            next(&mut watcher).await;
            watcher.next("a".into()).await.expect_err("it ends").message
        };
        let soon = || world.run_for(millis(100));

        let remove = async {
            soon().await;
            let voters = [leader, stopped].map(id);
            group.on(leader).set_voters(voters).await.expect("changed");
        };
        assert_says(&join(end(removed), remove).await.0, &["neither a voter nor a learner"]);

        let stop = async {
            soon().await;
            group.on(stopped).stop().await;
        };
        assert_says(&join(end(stopped), stop).await.0, &["no running replica"]);

        let node = world.node(leader).expect("it runs");
        let mut of_client = Replicated::<Map>::client(&node, VOTERS).watch();
        let refused = of_client.next("a".into()).await.expect_err("it has no replica");
        assert_says(&refused.message, &["no running replica"]);

        let shut_down = async {
            soon().await;
            node.shutdown().await;
        };
        assert_says(&join(end(leader), shut_down).await.0, &["no running replica"]);
    });
}

#[test]
#[ignore = "slow"]
fn a_fresh_watch_fails_while_its_replica_is_cut_off_and_works_again_afterwards() {
    let cases = [case("a follower", [0], 1), case("the leader", [1], 0), case("a learner", [2], 3)];
    check_cases(0..3, &cases, |world, role| async move {
        let group = Group::start(&world, 4, Settings::default().learner(true)).await;
        let [leader, follower, other] = group.hosts().await;
        let host = [leader, follower, other, 3][role];
        let mut plain = group.on(host).watch();
        let mut fresh = group.on(host).watch();
        assert_eq!(next(&mut plain).await, None);
        assert_eq!(fresh.next_fresh("a".into()).await, Ok(None));

        let rest = (0..4).filter(|other| *other != host);
        world.now_goes_wrong().lasting(secs(20)).partition([host], rest);
        let cut_at = world.now();
        let status = fresh.next_fresh("a".into()).await.expect_err("it is cut off");
        assert_says(&status.message, &["hears no leader"]);
        assert!((secs(3)..secs(6)).contains(&(world.now() - cut_at)), "{:?}", world.now() - cut_at);
        assert_silent(&world, &mut plain).await;

        // No change follows, and yet the watcher learns that it is fresh again.
        let mut failures = 0;
        loop {
            // Most calls are dropped, as in a `select!` with a short tick.
            let tick = world.run_for(millis(300)).map(|()| None);
            match or(fresh.next_fresh("a".into()).map(Some), tick).await {
                Some(Ok(_)) => break,
                Some(Err(_)) => failures += 1,
                None => assert!(world.now() - cut_at < secs(30)),
            }
        }
        assert!((secs(20)..secs(30)).contains(&(world.now() - cut_at)));
        assert!((10..25).contains(&failures), "{failures}");

        let writer = group.on(other);
        let write = write_all(&writer, 0..1);
        assert_eq!(join(fresh.next_fresh("a".into()), write).await.0, Ok(Some("0".into())));
    });
}

#[test]
#[ignore = "slow"]
fn neither_an_idle_minute_nor_an_election_fails_a_fresh_watch() {
    let cases =
        [case("three voters", [0, 1, 2], &VOTERS[..]), case("one voter", [3], &VOTERS[..1])];
    check_cases(0..4, &cases, |world, voters| async move {
        let group = Group::with_voters(&world, voters.len(), voters, Settings::default()).await;
        let leader = host(group.on(0).report().await.expect("a leader").leader);
        let replica = group.on(if voters.len() > 1 { (leader + 1) % 3 } else { leader });
        replica.catch_up().await.expect("it has a leader");
        let mut watcher = replica.watch();
        assert_eq!(watcher.next_fresh("a".into()).await, Ok(None));

        let later = async {
            world.run_for(secs(60)).await;
            if voters.len() > 1 {
                world.now_goes_wrong().power_off(leader);
                world.run_for(secs(10)).await;
            }
            write_all(&replica, 0..1).await;
        };
        assert_eq!(join(watcher.next_fresh("a".into()), later).await.0, Ok(Some("0".into())));
    });
}
