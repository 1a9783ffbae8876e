//! The first moments of a replica: its first write, and its advice on settings and absent voters.

use std::assert_matches;

use chinwag::Consistency::{All, EachQuorum, LocalQuorum, Quorum};
use chinwag_sim::{check, millis, secs};
use chinwag_store::{StoreExtension, WriteError};

use crate::deployment::{Deployment, End, Shape};

/// PROTOCOL.md §6.3.8. A simulated node has itself as a seed.
#[test]
fn the_first_write_of_a_lone_replica_with_seeds_succeeds_after_the_wait() {
    for level in [Quorum, LocalQuorum, EachQuorum, All] {
        check(0..1, move |world| async move {
            let deployment = Deployment::with_idle(&world, 1, 0, |extension| extension).await;
            let keyspace = deployment.add(0).await.keyspace("k").expect("a name");
            let began = world.now();
            keyspace.put(1, "x", level).await.expect("it founds the store");
            let took = world.now() - began;
            assert!((secs(5)..millis(5_100)).contains(&took), "{level:?}: {took:?}");
        });
    }
}

#[test]
fn the_first_write_of_a_replica_that_needs_others_fails_after_one_timeout() {
    check(0..1, |world| async move {
        let configure = |extension: StoreExtension| extension.replicas_at_least(3);
        let deployment = Deployment::with_idle(&world, 1, 0, configure).await;
        let keyspace = deployment.add(0).await.keyspace("k").expect("a name");
        let began = world.now();
        let refused = keyspace.put(1, "x", Quorum).await;
        assert_matches!(refused, Err(WriteError::Select(_)));
        assert!(world.now() - began < millis(5_100));
    });
}

#[test]
fn a_condition_that_waits_for_more_replicas_names_the_setting() {
    check(0..1, |world| async move {
        let configure = |extension: StoreExtension| extension.replicas_at_least(3);
        let deployment = Deployment::with_idle(&world, 1, 0, configure).await;
        deployment.add(0).await;
        world.run_for(secs(7)).await;
        let text = world.node(0).expect("it runs").readiness().to_string();
        assert!(text.contains("`replicas_at_least`") && !text.contains("forget"), "{text}");
    });
}

#[test]
fn a_condition_that_waits_for_absent_voters_names_forget() {
    check(0..1, |world| async move {
        let deployment = Deployment::start(&world, Shape::new(3, 3)).await;
        deployment.down(0..3, End::Crash).await;
        deployment.up([0]).await;
        world.run_for(secs(7)).await;
        let text = world.node(0).expect("it runs").readiness().to_string();
        assert!(text.contains("`Store::forget`") && !text.contains("replicas_at_least"), "{text}");
        assert_eq!(deployment.awaited_by(0), [1, 2]);
    });
}
