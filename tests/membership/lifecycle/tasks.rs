//! The program's own tasks: critical ones, and panics in plain ones.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use chinwag::error::RunError;
use chinwag::monitoring::Health;
use chinwag::{Node, NodeRuntime};
use chinwag_sim::{Finding, check, secs};
use chinwag_tests::life::Error;
use chinwag_tests::log::Log;
use futures_util::future::join;

use super::cluster::bare;

async fn fail_after(seconds: u64) -> Result<(), Error> {
    NodeRuntime::current().sleep(secs(seconds)).await;
    Err("the queue is gone".into())
}

/// Runs `node` with one critical task, until `stop`.
async fn run_with(
    node: &Node,
    task: impl Future<Output = Result<(), Error>> + Send + 'static,
    stop: impl Future,
) -> Result<(), String> {
    let set_up = async {
        node.spawn_critical("worker", task);
        Ok(())
    };
    node.run(set_up, stop).await.map_err(|error: RunError| error.to_string())
}

#[test]
fn an_error_or_a_panic_of_a_critical_task_ends_the_run_with_a_leave() {
    check(0..1, |world| async move {
        world.tolerate(Finding::Panic);
        let log = Log::warnings();
        let nodes = bare(&world, 3).await;
        let failed = run_with(&nodes[0], fail_after(1), world.run_for(secs(60))).await;
        assert_eq!(failed, Err("task worker has failed: the queue is gone".into()));
        assert_eq!(log.of(1, "the queue is gone").len(), 1);
        assert_eq!(nodes[2].members().gone()[0].member.state, chinwag::cluster::State::Left);

        let failed = run_with(&nodes[1], async { panic!("on purpose") }, pending::<()>()).await;
        assert_eq!(failed, Err("task worker has failed: it panicked: on purpose".into()));
        assert_eq!(nodes[1].stats().tasks_panicked, 1);
    });
}

#[test]
fn without_a_run_a_failed_task_makes_the_node_unready() {
    check(0..1, |world| async move {
        let nodes = bare(&world, 1).await;
        nodes[0].runtime().spawn_critical("worker", fail_after(1));
        world.run_for(secs(2)).await;
        assert_eq!(nodes[0].health(), Health::Failed);
    });
}

#[test]
fn a_task_that_returns_ok_ends_nothing() {
    check(0..1, |world| async move {
        let nodes = bare(&world, 1).await;
        let stop = async {
            world.run_for(secs(60)).await;
            assert!(nodes[0].readiness().is_ready());
        };
        assert_eq!(run_with(&nodes[0], async { Ok(()) }, stop).await, Ok(()));
    });
}

#[test]
fn a_failure_after_an_eviction_or_an_operators_leave_ends_no_run() {
    for is_eviction in [false, true] {
        check(0..1, move |world| async move {
            let nodes = bare(&world, 2).await;
            let end = world.now() + secs(60);
            let operator = async {
                world.run_for(secs(1)).await;
                match is_eviction {
                    true => nodes[1].evict(nodes[0].id()).expect("a member"),
                    false => _ = nodes[0].leave().await,
                }
                world.run_for(secs(20)).await;
                assert_eq!(nodes[0].health().is_live(), !is_eviction);
            };
            let running = run_with(&nodes[0], fail_after(10), world.run_for(secs(60)));
            assert_eq!(join(running, operator).await.0, Ok(()));
            assert!(world.now() >= end);
        });
    }
}

#[test]
fn a_failure_during_the_leave_of_the_run_is_returned() {
    check(0..1, |world| async move {
        let nodes = bare(&world, 2).await;
        let failed = run_with(&nodes[0], fail_after(10), world.run_for(secs(1))).await;
        assert_eq!(failed, Err("task worker has failed: the queue is gone".into()));
    });
}

#[test]
fn a_leave_waits_for_a_task_that_is_spawned_in_any_of_its_steps() {
    for seconds in [0, 2, 7, 12] {
        check(0..1, move |world| async move {
            let nodes = bare(&world, 2).await;
            let is_done = Arc::new(AtomicBool::new(false));
            let own = is_done.clone();
            let task = async move {
                NodeRuntime::current().sleep(secs(15)).await;
                own.store(true, Relaxed);
                Ok(())
            };
            // The leave is announced after 5 s, and its handlers have ended after 10 s.
            let guard = nodes[0].work_guard("test").expect("in time");
            let guarded = async {
                world.run_for(secs(10)).await;
                guard.drained().await;
                world.run_for(secs(3)).await;
                drop(guard);
            };
            let spawn = async {
                world.run_for(secs(seconds)).await;
                nodes[0].spawn_critical("late", task);
            };
            join(join(spawn, guarded), nodes[0].leave()).await.1.expect("it leaves");
            assert!(is_done.load(Relaxed), "spawned after {seconds} s");
        });
    }
}

#[test]
fn a_task_that_never_ends_is_named_after_the_drain_timeout() {
    check(0..1, |world| async move {
        let log = Log::warnings();
        let nodes = bare(&world, 1).await;
        let failed = run_with(&nodes[0], pending(), world.run_for(secs(1))).await;
        let text = "task worker has failed: it was cut off when `drain_timeout` passed";
        assert_eq!(failed, Err(text.into()));
        assert_eq!(log.of(1, "still held: \"worker\"").len(), 1);
    });
}

#[tokio::test]
async fn a_panic_in_a_plain_task_is_logged_with_its_place_and_counted() {
    let log = Log::warnings();
    let node = chinwag_tokio::Node::builder(1, ([127, 0, 0, 1], 0).into());
    let node = node.start().await.expect("a free port");
    let place = format!("{}:{}", file!(), line!() + 1);
    let task = node.runtime().spawn(async { panic!("on purpose") });
    task.await.expect_err("it panics");

    let lines = log.of(1, "on purpose");
    assert!(lines.len() == 1 && lines[0].contains(&place), "{lines:?}");
    let mut page = String::new();
    node.stats().to_openmetrics(&mut page);
    assert!(page.contains("\nchinwag_tasks_panicked_total 1\n"));
    assert!(node.readiness().is_ready());
}

#[test]
#[should_panic(expected = "on purpose")]
fn a_panic_in_a_plain_task_fails_a_simulation() {
    check(0..1, |world| async move {
        bare(&world, 1).await[0].spawn(async { panic!("on purpose") });
        world.run_for(secs(1)).await;
    });
}
