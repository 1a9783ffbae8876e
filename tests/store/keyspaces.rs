//! Replicas that together have more keyspaces than one may hold (PROTOCOL.md §6.4.5).

use chinwag::Consistency::{All, None as Local};
use chinwag_sim::{World, check, secs};
use chinwag_store::limits::KEYSPACES_MAX;
use chinwag_tests::log::Log;

use crate::cluster::quick;
use crate::deployment::{Deployment, End, Shape, id_of};

/// Starts `count` replicas. The first has "apples" as its last keyspace, and the second "pears".
async fn overfilled(world: &World, count: u32) -> Deployment {
    let shape = Shape { configure: quick, ..Shape::new(count, count) };
    let deployment = Deployment::start(world, shape).await;
    let keyspace = |host, name: &str| deployment.store(host).keyspace(name).expect("a name");
    for number in 1..KEYSPACES_MAX {
        keyspace(0, &format!("common {number}")).put(1, "x", All).await.expect("it fits");
    }

    let last = [keyspace(0, "apples"), keyspace(1, "pears")];
    let puts = last.iter().map(|keyspace| keyspace.put(1, "x", Local));
    futures_util::future::try_join_all(puts).await.expect("each has room for one more");
    deployment
}

#[test]
#[ignore = "slow"]
fn a_replica_that_lacks_room_for_a_keyspace_names_it_and_the_remedy() {
    check(0..1, |world| async move {
        let log = Log::warnings();
        let deployment = overfilled(&world, 2).await;
        let keyspace = |host, name: &str| deployment.store(host).keyspace(name).expect("a name");
        deployment.down([1], End::Crash).await;
        log.take("");
        deployment.up([1]).await;
        world.run_for(secs(5)).await;

        let condition = world.node(1).expect("it runs").readiness().to_string();
        let errors = log.of(2, "keyspace");
        assert_eq!(errors.len(), 1, "{errors:?}; {condition}");
        for text in [&condition, &errors[0]] {
            let words = ["\"apples\"", "empty another", "purge"];
            assert!(words.iter().all(|word| text.contains(word)), "{text}");
        }
        assert!(log.take("\"apples\"").iter().all(|line| line.starts_with("ERROR")));

        keyspace(0, "common 1").delete(1, Local).await.expect("the keyspace exists");
        deployment.ready([1]).await;
        assert!(keyspace(1, "apples").get(1, Local).await.expect("read").is_some());
    });
}

/// The remedy of `docs/troubleshooting.md` for a replica that is joining, and so holds back purges.
#[test]
#[ignore = "slow"]
fn an_emptied_replica_joins_once_the_voter_with_the_other_keyspace_is_forgotten() {
    check(0..1, |world| async move {
        let deployment = overfilled(&world, 3).await;
        let keyspace = |host, name: &str| deployment.store(host).keyspace(name).expect("a name");
        deployment.replace_disk(2, End::Crash).await;
        let condition = || world.node(2).map(|node| node.readiness().to_string());
        let is_stuck = || condition().is_some_and(|text| text.contains("troubleshooting"));
        deployment.until(secs(60), "the emptied replica lacks room", is_stuck).await;

        let (kept, forgotten) = if keyspace(2, "apples").is_empty() { (1, 0) } else { (0, 1) };
        keyspace(kept, "common 1").delete(1, Local).await.expect("the keyspace exists");
        deployment.down([forgotten], End::Crash).await;
        deployment.sees(kept, 1).await;
        deployment.store(kept).forget(id_of(forgotten)).await.expect("it is not live");

        deployment.ready([2]).await;
        let has_purged = || deployment.store(kept).stats().purged > 0;
        deployment.until(secs(60), "the purge makes room", has_purged).await;
    });
}
