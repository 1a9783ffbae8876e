//! A file keeps the name of its cluster.

use chinwag::Node;
use chinwag_openraft::{RedbLog, ReplicaError, Replicated};
use chinwag_sim::{World, check, secs};
use chinwag_tests::named;
use chinwag_tests::reports::assert_says;

use crate::founding::nodes;
use crate::group::FILE;
use crate::machine::{Map, put};

async fn start(
    world: &World,
    host: u32,
    cluster: &str,
    voters: &[u64],
) -> (Node, Result<Replicated<Map>, ReplicaError>) {
    let node = named::start(world, host, cluster).await;
    let log = RedbLog::open_simulated(&world.disk(host), FILE).expect("it opens");
    let started = Replicated::start(&node, voters.to_vec(), log, Map::default()).await;
    (node, started)
}

#[test]
fn the_file_of_a_test_cluster_is_refused_in_production_until_it_is_recovered() {
    check(0..1, |world| async move {
        nodes(&world, 3).await;
        let (node, replica) = start(&world, 0, "test", &[1]).await;
        let replica = replica.expect("it starts");
        replica.write(put("a", "1")).await.expect("written");
        world.run_for(secs(1)).await;
        replica.stop().await;
        node.shutdown().await;

        let (node, refused) = start(&world, 0, "production", &[1]).await;
        let refusal = refused.expect_err("it is of another cluster").to_string();
        assert_says(&refusal, &["\"test\"", "\"production\"", "recover"]);
        node.shutdown().await;

        let disk = world.disk(0);
        let recovered = Replicated::recover_simulated(&disk, FILE, "new", 1, Map::default(), 7);
        recovered.await.expect("recovered");
        disk.rename("new", FILE).expect("renamed");
        let (_node, copy) = start(&world, 0, "production", &[1]).await;
        let read = copy.expect("it starts").read("a".into()).await;
        assert_eq!(read.expect("it leads").as_deref(), Some("1"));
    });
}

#[test]
fn a_mistyped_start_gives_a_file_no_name() {
    check(0..1, |world| async move {
        nodes(&world, 3).await;
        // Host 0 is a voter, and host 2 is none.
        for host in [0, 2] {
            for mistyped in ["shpo", "sohp"] {
                let (node, replica) = start(&world, host, mistyped, &[1, 2]).await;
                world.run_for(secs(10)).await;
                replica.expect("the file has no name").stop().await;
                node.shutdown().await;
            }
        }

        let (_node, first) = start(&world, 0, "shop", &[1, 2]).await;
        let (_other, second) = start(&world, 1, "shop", &[1, 2]).await;
        second.expect("it starts");
        first.expect("it starts").write(put("a", "1")).await.expect("written");
    });
}
