//! Impostors (`docs/protocol.md` §4.9): a second node with a member's id, and a node of another
//! cluster at a member's address.

use chinwag::{Event, Node};
use chinwag_sim::fault::Fault;
use chinwag_sim::{check, millis, secs};
use chinwag_tests::echo::{Echo, Run};

/// The second node runs the same program as the first, and has a later epoch.
#[test]
#[ignore = "slow"]
fn a_second_node_of_an_id_gets_neither_the_place_nor_the_calls() {
    check(0..4, |world| async move {
        let nodes = world.cluster(4, |node: &Node| node.add_service(Echo)).await;
        let (run, mut watch) = (nodes[2].epoch(), nodes[2].watch());
        world.now_goes_wrong().lasting(secs(15)).fault(Fault::Twin { node: 3, of: 2 });
        let client = nodes[0].client::<Echo>(3);
        for _ in 0..32 {
            world.run_for(millis(500)).await;
            assert_eq!(client.call(&Run).await.expect("its calls go on").to_native(), run.get());
        }
        let mut watch = std::iter::from_fn(|| watch.try_next());
        assert!(
            watch.any(|event| matches!(event, Event::Conflict { .. })),
            "the first one is notified"
        );
        world.calm().converges_within(secs(60)).await;
    });
}

/// The foreign node has the id, the address and the seeds of the member that was there.
#[test]
#[ignore = "slow"]
fn a_node_of_another_cluster_at_a_members_address_is_no_member() {
    check(0..4, |world| async move {
        let nodes = world.cluster(4, |node: &Node| node.add_service(Echo)).await;
        let mut watch = nodes[0].watch();
        world.now_goes_wrong().lasting(secs(20)).fault(Fault::Foreign(3));
        world.run_for(secs(19)).await;
        assert_eq!(nodes[0].members().live(), 3, "its member is gone");
        let mut watch = std::iter::from_fn(|| watch.try_next());
        assert!(watch.any(|event| matches!(event, Event::ForeignCluster { .. })), "it is reported");
        world.calm().converges_within(secs(60)).await;
    });
}
