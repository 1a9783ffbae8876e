//! The cases for which the guides advise a longer `timeout`. Each raises only that setting.

use std::time::Duration;

use chinwag::monitoring::Health;
use chinwag::{Consistency, Node};
use chinwag_sim::fault::{DiskFault, Quality};
use chinwag_sim::{World, check, millis, secs};
use chinwag_store::{Keyspace, RedbStorage, StoreExtension};

const DEFAULT: Duration = Duration::from_secs(5);
const RAISED: Duration = Duration::from_mins(1);

/// Starts three replicas. Returns their nodes, and a keyspace of each.
async fn cluster(world: &World, timeout: Duration) -> (Vec<Node>, Vec<Keyspace>) {
    let own_world = world.clone();
    let boot = move |node: Node| {
        let disk = own_world.disk_of(&node);
        let storage = RedbStorage::open_simulated(&disk, "store").expect("it opens");
        let extension = StoreExtension::new(storage).replicas_at_least(3).timeout(timeout);
        async move { node.add_extension(extension).await }
    };
    let (nodes, stores) = world.cluster_of(3, boot).await;

    let mut keyspaces = Vec::new();
    for host in 0..3 {
        let store = stores.get(host).expect("it runs");
        store.ready().await.expect("all three run");
        keyspaces.push(store.keyspace("k").expect("a name"));
    }
    world.run_for(secs(2)).await;
    (nodes, keyspaces)
}

fn slow_down_peers(world: &World) {
    for host in 1..3 {
        world.now_goes_wrong().disk(host, DiskFault::SlowSyncs(secs(7)));
    }
}

#[test]
#[ignore = "slow"]
fn puts_succeed_and_replicas_stay_ready_on_slow_disks() {
    check(0..1, |world| async move {
        let (_nodes, keyspaces) = cluster(&world, DEFAULT).await;
        slow_down_peers(&world);
        keyspaces[0].put(0, "x", Consistency::Quorum).await.expect_err("the disks are too slow");
    });
    check(0..2, |world| async move {
        let (nodes, keyspaces) = cluster(&world, RAISED).await;
        slow_down_peers(&world);

        let end = world.now() + secs(120);
        let write = async {
            while world.now() < end {
                let key = world.now().as_secs();
                keyspaces[0].put(key, "x", Consistency::Quorum).await.expect("in time");
                let found = keyspaces[1].get(key, Consistency::All).await.expect("in time");
                assert_eq!(found, Some("x".into()));
            }
        };
        let watch = async {
            while world.now() < end {
                for node in &nodes {
                    assert_eq!(node.health(), Health::Ready, "{:?}", node.readiness());
                }
                world.run_for(millis(500)).await;
            }
        };
        futures_util::future::join(write, watch).await;
    });
}

#[test]
#[ignore = "slow"]
fn a_hang_is_noticed_after_the_timeout() {
    check(0..1, |world| async move {
        let (nodes, keyspaces) = cluster(&world, RAISED).await;
        world.now_goes_wrong().disk(0, DiskFault::SlowSyncs(Duration::MAX));
        world.run_for(millis(1)).await;
        let began = world.now();
        keyspaces[0].put(0, "x", Consistency::None).await.expect_err("the disk hangs");
        world.run_for(secs(2)).await;
        assert_eq!(nodes[0].health(), Health::Failed);
        assert!(world.now() < began + RAISED + secs(3));
    });
}

/// A value of 500 kB takes 10 s on a link of 0.4 Mbit/s.
#[test]
#[ignore = "slow"]
fn large_values_cross_a_thin_link() {
    for timeout in [DEFAULT, RAISED] {
        check(0..1, move |world| async move {
            let (_nodes, keyspaces) = cluster(&world, timeout).await;
            world.now_goes_wrong().links(Quality { bandwidth: Some(50_000), ..Quality::default() });
            let written = keyspaces[0].put(0, vec![7; 500_000], Consistency::Quorum).await;
            assert_eq!(written.is_ok(), timeout == RAISED, "{written:?}");

            keyspaces[0].put(1, vec![7; 500_000], Consistency::None).await.expect("stored");
            let found = keyspaces[1].get(1, Consistency::All).await;
            assert_eq!(found.is_ok(), timeout == RAISED, "{:?}", found.err());
        });
    }
}
