//! `Node::run` fails if `drain_timeout` cuts off guarded work or one-way handlers.

use std::future::pending;
use std::time::Duration;

use chinwag::{Context, Node, service};
use chinwag_sim::{World, check, secs};
use futures_util::future::join;

use super::cluster::{bare, with_extensions};

struct Post;

#[service(name = "post")]
impl Post {
    #[method(name = "mail", one_way)]
    async fn mail(&self, cx: &Context, seconds: u64) {
        cx.runtime().sleep(secs(seconds)).await;
    }

    #[method(name = "ask")]
    async fn ask(&self) {
        pending::<()>().await;
    }
}

/// Runs `node` for a second, and returns the result of the run.
async fn run(world: &World, node: &Node) -> Result<(), String> {
    let result = node.run(async { Ok(()) }, world.run_for(secs(1))).await;
    result.map_err(|error| error.to_string())
}

/// Spawns a plain task that holds a work guard for `time`.
fn spawn_guarded(node: &Node, name: &str, time: Duration) {
    let guard = node.work_guard(name).expect("in time");
    let work = node.runtime().sleep(time);
    node.spawn(async move {
        work.await;
        drop(guard);
    });
}

#[test]
fn the_run_names_the_guarded_work_that_is_cut_off() {
    check(0..1, |world| async move {
        let nodes = bare(&world, 2).await;
        spawn_guarded(&nodes[0], "export", secs(40));
        spawn_guarded(&nodes[0], "export", secs(50));
        spawn_guarded(&nodes[0], "thumbnail", secs(30));
        // The node's end does not drop this guard, but the end of the process would.
        let _of_another_thread = nodes[0].work_guard("upload");

        let text = "the leave has failed: `drain_timeout` has cut off the guarded work \"export\" \
                    (2 times), \"upload\"";
        assert_eq!(run(&world, &nodes[0]).await, Err(text.into()));
    });
}

#[test]
fn the_run_names_the_one_way_handlers_that_are_cut_off() {
    for sender in [0, 1] {
        check(0..1, move |world| async move {
            let nodes = bare(&world, 2).await;
            nodes[0].add_service(Post).expect("added");
            for seconds in [5, 40, 50] {
                PostClient(nodes[sender].client(1)).mail(seconds).await.expect("accepted");
            }

            let text = "the leave has failed: `drain_timeout` has cut off the one-way handlers \
                        \"post.mail\" (2 times)";
            assert_eq!(run(&world, &nodes[0]).await, Err(text.into()));
        });
    }
}

/// The guards stop waiting for handlers 2 s before the timeout, but the handler runs on.
#[test]
fn a_one_way_handler_is_judged_only_when_it_is_dropped() {
    for (seconds, is_finished) in [(30, true), (32, false)] {
        check(0..1, move |world| async move {
            let nodes = bare(&world, 2).await;
            nodes[0].add_service(Post).expect("added");
            let guard = nodes[0].work_guard("buffer").expect("in time");
            nodes[0].spawn(async move { guard.drained().await });
            PostClient(nodes[1].client(1)).mail(seconds).await.expect("accepted");

            assert_eq!(run(&world, &nodes[0]).await.is_ok(), is_finished);
        });
    }
}

#[test]
fn a_call_that_is_cut_off_fails_at_its_caller_and_fails_no_run() {
    check(0..1, |world| async move {
        let nodes = bare(&world, 2).await;
        nodes[0].add_service(Post).expect("added");
        let _overdue = nodes[0].leave_guard("hand-over");
        let client = PostClient(nodes[1].client(1).without_timeout());

        let (ended, answer) = join(run(&world, &nodes[0]), client.ask()).await;
        assert_eq!((ended, answer.is_ok()), (Ok(()), false));
    });
}

#[test]
fn work_that_an_operators_leave_or_an_eviction_cuts_off_fails_no_run() {
    check(0..1, |world| async move {
        let nodes = bare(&world, 3).await;
        for node in &nodes[..2] {
            node.add_service(Post).expect("added");
            PostClient(node.client(node.id())).mail(600).await.expect("accepted");
            spawn_guarded(node, "export", secs(600));
        }

        let (ended, left) = join(run(&world, &nodes[0]), nodes[0].leave()).await;
        assert_eq!((ended, left.is_ok()), (Ok(()), true));

        let evict = async {
            world.run_for(secs(2)).await;
            nodes[2].evict(nodes[1].id()).expect("it is a member");
        };
        assert_eq!(join(run(&world, &nodes[1]), evict).await.0, Ok(()));
    });
}

/// The extensions' guards wait for the stuck one, so they are still held at the timeout.
#[test]
#[ignore = "slow"]
fn the_guards_of_the_shipped_extensions_fail_no_run() {
    check(0..1, |world| async move {
        let (nodes, _) = with_extensions(&world, 3, Duration::ZERO).await;
        let guard = nodes[2].work_guard("buffer").expect("in time");
        nodes[2].spawn(async move {
            guard.drained().await;
            pending::<()>().await;
        });

        let text = "the leave has failed: `drain_timeout` has cut off the guarded work \"buffer\"";
        assert_eq!(run(&world, &nodes[2]).await, Err(text.into()));
    });
}
