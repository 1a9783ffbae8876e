//! Critical tasks that act after the handlers, and the result of `Node::run` for them.

use std::future::pending;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chinwag::cluster::WorkGuard;
use chinwag::protocol::rpc;
use chinwag::{Config, Consistency, Node, NodeRuntime, Status};
use chinwag_sim::{World, check, millis, secs};
use chinwag_tests::life::{Error, lock};
use chinwag_tests::log::Log;
use futures_util::future::join;

use super::cluster::{bare, with_extensions};

#[derive(Clone, Copy, Debug)]
enum Wait {
    Drained,
    DrainedLast,
}

impl Wait {
    async fn on(self, guard: &WorkGuard) {
        match self {
            Self::Drained => guard.drained().await,
            Self::DrainedLast => guard.drained_last().await,
        }
    }
}

/// The moment at which a task's guard is taken.
#[derive(Clone, Copy, Debug)]
enum Taken {
    BeforeSpawn,
    InTask,
}

async fn sleep(time: Duration) {
    NodeRuntime::current().sleep(time).await;
}

/// Runs `node` for a second. Returns the result of the run, and the whole seconds of its leave.
async fn run(world: &World, node: &Node) -> (Result<(), String>, u64) {
    let stop_at = world.now() + secs(1);
    let result = node.run(async { Ok(()) }, world.run_for(secs(1))).await;
    (result.map_err(|error| error.to_string()), (world.now() - stop_at).as_secs())
}

#[test]
fn critical_tasks_flush_after_the_other_work_and_the_latest_first() {
    use Taken::{BeforeSpawn, InTask};
    use Wait::{Drained, DrainedLast};

    const CASES: [&[(Wait, Taken)]; 7] = [
        &[(Drained, InTask)],
        &[(Drained, BeforeSpawn)],
        &[(DrainedLast, InTask)],
        &[(DrainedLast, BeforeSpawn)],
        &[(Drained, BeforeSpawn), (Drained, InTask)],
        &[(DrainedLast, InTask), (Drained, BeforeSpawn)],
        &[(Drained, BeforeSpawn), (DrainedLast, BeforeSpawn)],
    ];
    for tasks in CASES {
        check(0..1, move |world| async move {
            let nodes = bare(&world, 2).await;
            let ended = Arc::new(Mutex::new(Vec::new()));
            for (number, &(wait, taken)) in tasks.iter().enumerate() {
                let node = nodes[0].clone();
                let ended = ended.clone();
                let early = matches!(taken, BeforeSpawn).then(|| node.work_guard("flush"));
                nodes[0].spawn_critical("flush", async move {
                    let guard = early.unwrap_or_else(|| node.work_guard("flush"))?;
                    wait.on(&guard).await;
                    sleep(secs(3)).await;
                    lock(&ended).push(number);
                    Ok(())
                });
                world.run_for(millis(1)).await;
            }
            let leaving = nodes[0].leaving();
            nodes[0].spawn_critical("other work", async move {
                leaving.await;
                sleep(secs(2)).await;
                Ok(())
            });

            let seconds = 2 + 3 * tasks.len() as u64;
            assert_eq!(run(&world, &nodes[0]).await, (Ok(()), seconds), "{tasks:?}");
            assert_eq!(*lock(&ended), Vec::from_iter((0..tasks.len()).rev()), "{tasks:?}");
        });
    }
}

#[test]
fn the_leave_waits_for_the_error_of_a_task_that_has_dropped_its_guard() {
    for wait in [Wait::Drained, Wait::DrainedLast] {
        check(0..1, move |world| async move {
            let nodes = bare(&world, 2).await;
            let guard = nodes[0].work_guard("buffer").expect("in time");
            nodes[0].spawn_critical("flush", async move {
                wait.on(&guard).await;
                drop(guard);
                sleep(secs(3)).await;
                Err("the disk is full".into())
            });

            let failed = Err("task flush has failed: the disk is full".into());
            assert_eq!(run(&world, &nodes[0]).await, (failed, 3), "{wait:?}");
        });
    }
}

#[test]
#[ignore = "slow"]
fn the_store_hands_over_what_a_task_writes_after_dropping_its_guard() {
    check(0..1, |world| async move {
        let (nodes, parts) = with_extensions(&world, 3, Duration::ZERO).await;
        let [stayer, leaver] = [0, 2].map(|host| parts.get(host).expect("it runs"));
        let guard = nodes[2].work_guard("buffer").expect("in time");
        nodes[2].spawn_critical("flush", async move {
            guard.drained().await;
            drop(guard);
            sleep(secs(3)).await;
            leaver.documents.put("last", "1", Consistency::None).await?;
            Ok(())
        });

        assert_eq!(run(&world, &nodes[2]).await, (Ok(()), 3));
        world.shut_down(2).await;
        let read = stayer.documents.get("last", Consistency::Quorum).await.expect("read");
        assert_eq!(read, Some("1".into()));
    });
}

#[test]
fn a_task_that_awaits_the_guard_of_another_node_still_counts_as_work() {
    check(0..1, |world| async move {
        let nodes = bare(&world, 2).await;
        let foreign = nodes[1].work_guard("foreign").expect("in time");
        nodes[0].spawn_critical("worker", async move {
            _ = NodeRuntime::current().timeout(secs(4), foreign.drained()).await;
            Ok(())
        });
        let guard = nodes[0].work_guard("buffer").expect("in time");
        nodes[0].spawn_critical("flush", async move {
            guard.drained().await;
            sleep(millis(2_500)).await;
            Ok(())
        });

        assert_eq!(run(&world, &nodes[0]).await, (Ok(()), 5));
    });
}

#[test]
fn the_run_names_all_tasks_that_the_drain_timeout_cuts_off() {
    check(0..1, |world| async move {
        let nodes = bare(&world, 2).await;
        let guard = nodes[0].work_guard("buffer").expect("in time");
        nodes[0].spawn_critical("flush", async move {
            guard.drained().await;
            sleep(secs(3)).await;
            Ok(())
        });
        nodes[0].spawn_critical("web server", pending());

        let text = "task flush has failed: it was cut off when `drain_timeout` passed; also cut \
                    off: \"web server\"";
        assert_eq!(run(&world, &nodes[0]).await, (Err(text.into()), 30));
    });
}

#[test]
fn a_stuck_guard_fails_the_run_but_leaves_the_tasks_time_to_end() {
    check(0..1, |world| async move {
        let rpc = rpc::Config { drain_timeout: secs(8), ..rpc::Config::default() };
        let configure = move |builder: chinwag::Builder<_>, _| builder.rpc(rpc.clone());
        let nodes = world.cluster_with(2, Config::lan(), configure, |_| Ok::<_, Status>(())).await;
        let _stuck = nodes[0].work_guard("stuck");
        let guard = nodes[0].work_guard("buffer").expect("in time");
        nodes[0].spawn_critical("flush", async move {
            guard.drained().await;
            sleep(secs(1)).await;
            Ok(())
        });

        let text = "the leave has failed: `drain_timeout` has cut off the guarded work \"stuck\"";
        assert_eq!(run(&world, &nodes[0]).await, (Err(text.into()), 8));
    });
}

#[test]
fn a_task_that_an_operators_leave_or_an_eviction_cuts_off_fails_no_run() {
    check(0..1, |world| async move {
        let nodes = bare(&world, 3).await;
        nodes[0].spawn_critical("worker", pending());
        let (ended, left) = join(run(&world, &nodes[0]), nodes[0].leave()).await;
        assert_eq!((ended, left.is_ok()), ((Ok(()), 29), true));

        nodes[1].spawn_critical("worker", pending());
        let evict = async {
            world.run_for(secs(2)).await;
            nodes[2].evict(nodes[1].id()).expect("a member");
        };
        assert_eq!(join(run(&world, &nodes[1]), evict).await.0.0, Ok(()));
    });
}

/// A task's use of `Node::ready`, on a node that never becomes ready.
#[derive(Clone, Copy, Debug)]
enum Readying {
    UntilTheLeave,
    WithWrappedError,
    OnlyOnceLeaving,
    TimingOutBeforeTheLeave,
    InTheLastFlush,
    HoldingAGuard,
    HoldingAGuardAndCleaningUp,
    AfterDroppingAGuard,
    RightAfterDroppingAGuard,
}

impl Readying {
    async fn work(self, node: Node) -> Result<(), Error> {
        match self {
            Self::UntilTheLeave => node.ready(secs(60)).await?,
            Self::WithWrappedError => node.ready(secs(60)).await.map_err(std::io::Error::other)?,
            Self::OnlyOnceLeaving => {
                node.leaving().await;
                node.ready(secs(60)).await?;
            }
            Self::TimingOutBeforeTheLeave => {
                let timed_out = node.ready(millis(100)).await;
                node.leaving().await;
                timed_out?;
            }
            Self::InTheLastFlush => {
                node.work_guard("buffer")?.drained().await;
                node.ready(secs(60)).await?;
            }
            Self::HoldingAGuard => flush_once_ready(&node, node.work_guard("buffer")?).await?,
            Self::HoldingAGuardAndCleaningUp => {
                let flushed = flush_once_ready(&node, node.work_guard("buffer")?).await;
                node.sleep(millis(1)).await;
                flushed?;
            }
            Self::AfterDroppingAGuard => {
                drop(node.work_guard("first job")?);
                node.ready(secs(60)).await?;
            }
            Self::RightAfterDroppingAGuard => {
                let guard = node.work_guard("first job")?;
                guard.leaving().await;
                drop(guard);
                node.ready(secs(60)).await?;
            }
        }
        Ok(())
    }
}

async fn flush_once_ready(node: &Node, guard: WorkGuard) -> Result<(), Error> {
    node.ready(secs(60)).await?;
    guard.drained().await;
    Ok(())
}

#[test]
fn only_a_wait_for_readiness_that_the_leave_ends_is_no_failure() {
    let cases = [
        (Readying::UntilTheLeave, false),
        (Readying::WithWrappedError, false),
        (Readying::OnlyOnceLeaving, false),
        (Readying::TimingOutBeforeTheLeave, true),
        (Readying::InTheLastFlush, true),
        (Readying::HoldingAGuard, true),
        (Readying::HoldingAGuardAndCleaningUp, true),
        (Readying::AfterDroppingAGuard, false),
        (Readying::RightAfterDroppingAGuard, false),
    ];
    for (readying, is_failure) in cases {
        check(0..1, move |world| async move {
            let log = Log::warnings();
            let nodes = bare(&world, 2).await;
            nodes[0].condition("cache").set_waiting("it is empty");
            nodes[0].spawn_critical("worker", readying.work(nodes[0].clone()));

            let (result, seconds) = run(&world, &nodes[0]).await;
            assert_eq!((result.is_err(), seconds), (is_failure, 0), "{readying:?}: {result:?}");
            assert_eq!(log.of(1, "has failed").len(), usize::from(is_failure), "{readying:?}");
        });
    }
}

#[test]
fn a_worker_that_was_given_a_guard_and_never_became_ready_fails_the_run() {
    check(0..1, |world| async move {
        let nodes = bare(&world, 2).await;
        nodes[0].condition("cache").set_waiting("it is empty");
        let guard = nodes[0].work_guard("audit").expect("in time");
        let node = nodes[0].clone();
        nodes[0].spawn_critical("audit", async move {
            node.ready(secs(60)).await?;
            guard.drained().await;
            Ok(())
        });

        let (result, _) = run(&world, &nodes[0]).await;
        let error = result.expect_err("the worker has not saved its lines");
        assert!(error.starts_with("task audit has failed: the node is not ready"), "{error}");
    });
}

#[test]
fn the_leave_of_another_node_excuses_no_task() {
    check(0..1, |world| async move {
        let nodes = bare(&world, 2).await;
        nodes[1].leave().await.expect("it leaves");
        nodes[0].spawn_critical("worker", Readying::UntilTheLeave.work(nodes[1].clone()));

        let ended = nodes[0].run(async { Ok(()) }, world.run_for(secs(1))).await;
        assert!(ended.expect_err("it fails").to_string().contains("the node is not ready"));
    });
}
