//! `Node::run`: readiness during the set-up, and the events that end a run.

use std::assert_matches;
use std::future::pending;

use chinwag::error::RunError;
use chinwag::extension::ConditionExt;
use chinwag::monitoring::Health;
use chinwag::{Node, NodeRuntime};
use chinwag_sim::{check, secs};
use chinwag_store::StoreExtension;
use chinwag_tests::life::Error;
use futures_util::future::join;

use super::cluster::bare;

fn statuses(node: &Node) -> [u16; 3] {
    ["/live", "/health", "/ready"].map(|path| node.http_response(path).expect("a route").status)
}

#[test]
fn a_node_is_unready_until_its_set_up_has_ended_although_that_awaits_ready() {
    check(0..1, |world| async move {
        let nodes = bare(&world, 2).await;
        let node = &nodes[0];
        let set_up = async {
            node.ready(secs(1)).await?;
            world.run_for(secs(60)).await;
            assert_eq!(statuses(node), [200, 200, 503]);
            Ok(())
        };
        let stop = async {
            world.run_for(secs(61)).await;
            assert_eq!(statuses(node), [200; 3]);
        };
        let running = node.run(set_up, stop);
        assert_eq!(node.readiness().to_string(), "set-up is waiting: it is starting");
        running.await.expect("it was stopped");
        assert_eq!(statuses(node), [503; 3]);
        assert_eq!(nodes[1].members().gone()[0].member.state, chinwag::cluster::State::Left);
    });
}

#[test]
fn the_signal_an_error_a_fatal_failure_and_a_shutdown_each_end_the_set_up() {
    check(0..1, |world| async move {
        let nodes = bare(&world, 4).await;
        let endless = async |node: &Node| {
            let _guard = node.work_guard("set-up")?;
            pending::<Result<(), Error>>().await
        };
        let began = world.now();
        nodes[0].run(endless(&nodes[0]), world.run_for(secs(1))).await.expect("it was stopped");
        assert!(world.now() < began + secs(5), "the leave has waited for the set-up's guard");

        let failed = nodes[1].run(async { Err::<(), _>("no file".into()) }, pending::<()>()).await;
        assert_eq!(failed.expect_err("it fails").to_string(), "no file");

        let fail = async { nodes[2].condition("disk").set_failed_fatally("it is gone".into()) };
        let (failed, ()) = join(nodes[2].run(endless(&nodes[2]), pending::<()>()), fail).await;
        assert_eq!(failed.expect_err("it fails").to_string(), "disk has failed: it is gone");

        let running = nodes[3].run(endless(&nodes[3]), pending::<()>());
        assert_matches!(join(running, nodes[3].shutdown()).await.0, Err(RunError::Ended));
        assert!(nodes.iter().all(|node| node.health() == Health::Ended));
    });
}

#[test]
fn a_failed_condition_a_closed_store_and_an_eviction_end_no_run() {
    check(0..1, |world| async move {
        let nodes = bare(&world, 2).await;
        let set_up = async {
            nodes[0].condition("cache").set_failed("it is broken");
            let file = chinwag_store::RedbStorage::open_simulated(&world.disk(0), "store")?;
            nodes[0]
                .add_extension(StoreExtension::new(file).replicas_at_least(1))
                .await?
                .close()
                .await;
            world.run_for(secs(10)).await;
            Ok(nodes[1].evict(nodes[0].id())?)
        };
        let end = world.now() + secs(60);
        nodes[0].run(set_up, world.run_for(secs(60))).await.expect("it was stopped");
        assert!(world.now() >= end);
    });
}

#[test]
fn the_set_up_has_the_runtime_of_its_node() {
    check(0..1, |world| async move {
        let nodes = bare(&world, 2).await;
        let set_up = async {
            NodeRuntime::current().sleep(secs(1)).await;
            let id = NodeRuntime::current().spawn(async { NodeRuntime::current().id() }).await?;
            Err::<(), _>(format!("node {id}").into())
        };
        let ended = nodes[1].run(set_up, pending::<()>()).await;
        assert_eq!(ended.expect_err("the set-up fails").to_string(), "node 2");
    });
}
