//! The code of the rustdoc of `Node::set_selector` and `Node::owners`.

use super::batches::{Visits, touch, touch_all};
use super::weighted::use_weights;
use super::*;

const SET_SELECTOR: &str = include_str!("../../../driver/src/node/handle.rs");
const OWNERS: &str = include_str!("../../../driver/src/node/find.rs");

#[test]
fn the_rustdoc_shows_the_tested_code() {
    for (source, file) in
        [(SET_SELECTOR, include_str!("weighted.rs")), (OWNERS, include_str!("batches.rs"))]
    {
        let file = file.replace('\r', "").replace("pub(crate) ", "");
        let (heading, code) = file.split_once("\n\n").expect("it has a heading");
        let docs = source.replace('\r', "").replace("\n    ///\n", "\n    /// \n");
        let docs = docs.replace("\n    /// ", "\n");
        assert!(docs.contains(code), "{heading}");
    }
}

async fn set_weights(world: &World, nodes: &[Node], weights: [&str; 3]) {
    for (node, weight) in nodes[1..].iter().zip(weights) {
        node.set_metadata_entry("weight", weight).expect("it fits");
    }
    world.run_for(secs(2)).await;
}

#[test]
#[ignore = "slow"]
fn calls_follow_the_weights_from_when_the_selector_is_set() {
    check(0..1, |world| async move {
        let (nodes, _) = cluster_with(&world, 4, |builder| builder.data_center("one")).await;
        let client = nodes[0].balanced();
        use_weights(&nodes[0]);
        for (weights, expected) in [
            (["300", "heavy", "0"], [300, 100, 0]),
            (["0", "100", "100"], [0, 200, 200]),
            (["0", "0", "0"], [133, 133, 133]),
        ] {
            set_weights(&world, &nodes, weights).await;
            let served = paced(&world, 400, async |_| server(&client).await).await;
            let shares = shares(served.into_iter().map(|result| result.expect("answered")));
            for (node, expected) in nodes[1..].iter().zip(expected) {
                let share = shares.get(&node.id()).copied().unwrap_or(0);
                assert!(share.abs_diff(expected) <= expected / 4, "{weights:?}: {shares:?}");
            }
        }
    });
}

#[test]
fn the_weighted_selector_avoids_a_sick_canary() {
    struct Release {
        is_broken: bool,
    }

    #[service(name = "release")]
    impl Release {
        #[method(name = "work")]
        async fn work(&self) -> Result<(), Status> {
            if self.is_broken { Err(Status::new(Code::Internal, "it is broken")) } else { Ok(()) }
        }
    }

    check(0..1, |world| async move {
        let nodes = bare(&world, 4).await;
        for node in &nodes {
            node.add_service(Release { is_broken: node.id().get() == 2 }).expect("added");
        }
        use_weights(&nodes[0]);
        set_weights(&world, &nodes, ["200", "100", "100"]).await;

        let client = ReleaseClient(nodes[0].balanced());
        let has_failed = paced(&world, 500, async |_| client.work().await.is_err()).await;
        let failed = has_failed.into_iter().filter(|has_failed| *has_failed).count();
        assert!((5..15).contains(&failed), "{failed}");
    });
}

#[test]
fn the_weighted_selector_does_not_keep_its_node_alive() {
    check(0..1, |world| async move {
        let nodes = bare(&world, 1).await;
        let addr = (nodes[0].local_addr().ip(), 9_000).into();
        let node = Node::builder(9, addr)
            .cluster("other")
            .start_on(world.runtime(0))
            .await
            .expect("it starts");
        use_weights(&node);
        node.select(chinwag::Consistency::One).expect_err("it is alone");

        let weak = node.downgrade();
        drop(node);
        assert!(weak.upgrade().is_none());
    });
}

#[test]
fn a_batch_agrees_with_calls_by_key_also_if_an_owner_lacks_the_service() {
    check(0..1, |world| async move {
        let nodes = bare(&world, 4).await;
        let users = Vec::from_iter(0..40);
        for node in &nodes[..3] {
            node.add_service(Visits).expect("added");
        }
        let served = touch_all(&nodes[0], &nodes[0].balanced(), &users).await.expect("served");
        assert!(nodes[0].stats().calls_out < 25, "only one owner's keys go singly");
        for user in users {
            assert_eq!(touch(&nodes[1].balanced(), user).await, Ok(served[&user]));
        }
    });
}
