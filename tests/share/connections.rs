//! The connections of members that all follow each other.

use chinwag::Node;
use chinwag_leases::Leases;
use chinwag_share::{RegistryExtension, TopicsExtension};
use chinwag_sim::{check, millis, secs};

/// The link delay makes most pairs of nodes dial each other at the same time.
#[test]
#[ignore = "slow"]
fn two_members_that_dial_each_other_keep_one_connection() {
    check(0..2, |world| async move {
        world.at(secs(0)).delay(millis(100), millis(100));
        let boot = |node: Node| async move {
            let registry = node.add_extension(RegistryExtension::new()).await.expect("added");
            let topics = node.add_extension(TopicsExtension::new()).await.expect("added");
            let leases = node.add_extension(Leases::voters([1, 2, 3])).await;
            leases.map(|leases| (registry, topics, leases))
        };
        let (nodes, _extensions) = world.cluster_of(8, boot).await;
        world.run_for(secs(5)).await;
        assert!(
            nodes.iter().map(|node| node.stats().dialed).sum::<u64>() > 35,
            "dials have crossed"
        );
        assert_eq!(Vec::from_iter(nodes.iter().map(|node| node.stats().connections)), [7; 8]);
    });
}
