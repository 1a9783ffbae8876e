//! Replicas that together have more keyspaces than users may create (PROTOCOL.md §6.6).

use std::assert_matches;

use chinwag::Consistency::{All, None as Local, Quorum};
use chinwag_sim::{World, check, secs};
use chinwag_store::limits::KEYSPACES_MAX;
use chinwag_store::{LimitError, WriteError};

use crate::cluster::quick;
use crate::deployment::{Deployment, End, Shape, id_of};

/// Starts three replicas. The first creates "apples" as its last keyspace, and the second "pears".
async fn overfilled(world: &World) -> Deployment {
    let deployment = Deployment::start(world, Shape { configure: quick, ..Shape::new(3, 3) }).await;
    let keyspace = |host, name: &str| deployment.store(host).keyspace(name).expect("a name");
    for number in 1..KEYSPACES_MAX {
        keyspace(0, &format!("common {number}")).put(1, "x", All).await.expect("it fits");
    }

    let last = [keyspace(0, "apples"), keyspace(1, "pears")];
    let puts = last.iter().map(|keyspace| keyspace.put(1, "x", Local));
    futures_util::future::try_join_all(puts).await.expect("each has room for one more");
    world.run_for(secs(2)).await;
    deployment
}

#[test]
#[ignore = "slow"]
fn an_emptied_replica_copies_more_keyspaces_than_users_may_create() {
    check(0..1, |world| async move {
        let deployment = overfilled(&world).await;
        let keyspace = |name: &str| deployment.store(2).keyspace(name).expect("a name");
        deployment.replace_disk(2, End::Crash).await;
        deployment.ready([2]).await;

        for name in ["apples", "pears"] {
            assert!(keyspace(name).get(1, Local).await.expect("read").is_some(), "{name}");
            keyspace(name).put(2, "y", All).await.expect("the keyspace exists");
        }

        // A keyspace that was purged is created anew, so the limit binds it too.
        keyspace("apples").delete_many([1, 2], All).await.expect("the keyspace exists");
        let is_purged = || deployment.store(2).digests().len() == KEYSPACES_MAX;
        deployment.until(secs(30), "the tombstones are purged", is_purged).await;
        for name in ["apples", "plums"] {
            let refused = keyspace(name).put(1, "x", Local).await;
            assert_matches!(refused, Err(WriteError::Limit(LimitError::Keyspaces)), "{refused:?}");
        }
    });
}

#[test]
#[ignore = "slow"]
fn a_backup_with_more_keyspaces_is_imported_whole() {
    check(0..1, |world| async move {
        let deployment = overfilled(&world).await;
        let mut backup = Vec::new();
        deployment.store(0).export(&mut backup).await.expect("all run");

        deployment.down(0..3, End::Crash).await;
        (0..3).for_each(|host| deployment.disks.lose(id_of(host)));
        deployment.up(0..3).await;
        deployment.ready(0..3).await;

        deployment.store(0).import(&backup[..], Quorum).await.expect("all run");
        let names = deployment.store(0).keyspaces().await.expect("it is ready");
        assert_eq!(names.len(), KEYSPACES_MAX + 1);
    });
}
