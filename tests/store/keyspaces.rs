//! Replicas that together have more keyspaces than one may hold (PROTOCOL.md §6.4.5).

use chinwag::Consistency::{All, None as Local};
use chinwag_sim::{check, secs};
use chinwag_store::limits::KEYSPACES_MAX;
use chinwag_tests::log::Log;

use crate::cluster::quick;
use crate::deployment::{Deployment, End, Shape};

#[test]
#[ignore = "slow"]
fn a_replica_that_lacks_room_for_a_keyspace_names_it_and_the_remedy() {
    check(0..1, |world| async move {
        let log = Log::warnings();
        let shape = Shape { configure: quick, ..Shape::new(2, 2) };
        let deployment = Deployment::start(&world, shape).await;
        let keyspace = |host, name: &str| deployment.store(host).keyspace(name).expect("a name");
        for number in 1..KEYSPACES_MAX {
            keyspace(0, &format!("common {number}")).put(1, "x", All).await.expect("it fits");
        }

        let last = [keyspace(0, "apples"), keyspace(1, "pears")];
        let puts = last.iter().map(|keyspace| keyspace.put(1, "x", Local));
        futures_util::future::try_join_all(puts).await.expect("each has room for one more");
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
