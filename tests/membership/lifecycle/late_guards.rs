//! Work guards that are asked for during a leave: accepted handlers get them, and loops do not.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use chinwag::{Context, Node, service};
use chinwag_sim::{World, check, millis, secs};
use chinwag_tests::life::desk::PeerClient;
use futures_util::future::join;

use super::cluster::{bare, time_of_leave};

/// Runs jobs that outlive their handlers, and counts those that have finished.
#[derive(Clone, Default)]
struct Jobs(Arc<AtomicUsize>);

#[service(name = "jobs")]
impl Jobs {
    /// Waits, and then starts a job of one second. Returns whether it got a guard for that.
    #[method(name = "start")]
    async fn start(&self, cx: &Context, wait_ms: u64) -> bool {
        cx.runtime().sleep(millis(wait_ms)).await;
        let (node, finished) = (cx.node().expect("it runs"), self.0.clone());
        let Ok(guard) = node.work_guard("job") else { return false };
        cx.runtime().spawn(async move {
            node.sleep(secs(1)).await;
            PeerClient(node.client(1)).ping().await.expect("the job can use the cluster");
            finished.fetch_add(1, SeqCst);
            drop(guard);
        });
        true
    }

    #[method(name = "post", one_way)]
    async fn post(&self, cx: &Context, wait_ms: u64) {
        self.start(cx, wait_ms).await;
    }
}

/// Returns two nodes, and the jobs of the second.
async fn pair(world: &World) -> (Vec<Node>, Jobs) {
    let (nodes, jobs) = (bare(world, 2).await, Jobs::default());
    nodes[1].add_service(jobs.clone()).expect("added");
    (nodes, jobs)
}

#[test]
fn an_accepted_handler_takes_a_work_guard_that_holds_the_leave() {
    check(0..2, |world| async move {
        let (nodes, jobs) = pair(&world).await;
        let client = JobsClient(nodes[0].client(2));
        client.post(3_500).await.expect("accepted");
        let leave = async {
            world.run_for(millis(100)).await;
            time_of_leave(&world, &nodes[1]).await
        };
        let (is_started, took) = join(client.start(1_000), leave).await;
        assert!(*is_started.expect("answered"));
        assert_eq!((took.as_secs(), jobs.0.load(SeqCst)), (4, 2));
    });
}

/// The jobs overlap, so some guard is held for as long as new ones are given out.
#[test]
fn steady_calls_whose_handlers_take_guards_do_not_hold_the_leave() {
    for caller in [0, 1] {
        check(0..2, move |world| async move {
            let (nodes, jobs) = pair(&world).await;
            let client = JobsClient(nodes[caller].client(2));
            let calls = async {
                let mut started = 0;
                while client.start(100).await.is_ok_and(|is_started| *is_started) {
                    started += 1;
                }
                started
            };
            let leave = async {
                world.run_for(secs(2)).await;
                time_of_leave(&world, &nodes[1]).await
            };
            let (started, took) = join(calls, leave).await;
            assert!(took < secs(3), "{took:?}");
            assert!(started > 25, "handlers get guards until the announcement: {started}");
            assert_eq!(jobs.0.load(SeqCst), started);
        });
    }
}

#[test]
fn a_task_gets_no_work_guard_although_handlers_are_open() {
    check(0..1, |world| async move {
        let (nodes, _) = pair(&world).await;
        JobsClient(nodes[0].client(2)).post(2_000).await.expect("accepted");
        world.run_for(millis(100)).await;
        let ask = async {
            world.run_for(secs(1)).await;
            assert!(nodes[1].work_guard("loop").is_err());
        };
        join(time_of_leave(&world, &nodes[1]), ask).await;
    });
}

#[test]
fn steady_messages_to_the_node_itself_do_not_hold_the_leave_by_their_guards() {
    check(0..2, |world| async move {
        let (nodes, _) = pair(&world).await;
        let (client, runtime) = (JobsClient(nodes[1].client(2)), nodes[1].runtime());
        nodes[1].spawn(async move {
            while client.post(0).await.is_ok() {
                runtime.sleep(millis(100)).await;
            }
        });
        world.run_for(secs(2)).await;
        let took = time_of_leave(&world, &nodes[1]).await;
        assert!(took < secs(3), "{took:?}");
    });
}
