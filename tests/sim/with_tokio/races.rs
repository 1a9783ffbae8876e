//! Races between the tasks of one process, which only `World::preempt_tasks` finds.

use std::sync::Arc;

use chinwag::{Node, service};
use chinwag_sim::{World, check, secs};
use chinwag_tests::reports::{assert_found_and_replayed, assert_says, nothing, report};
use futures_util::future::join_all;
use tokio::sync::{Mutex, mpsc};
use tokio::time::{sleep, timeout};

use super::on;

#[derive(Default)]
struct Counter(Mutex<u32>);

#[service(name = "counter")]
impl Counter {
    /// Releases the lock between its read and its write.
    #[method(name = "add")]
    async fn add(&self) {
        let value = *self.0.lock().await;
        *self.0.lock().await = value + 1;
    }
}

async fn start(world: &World, preempts: bool) -> Node {
    world.use_tokio().await;
    if preempts {
        world.preempt_tasks();
    }
    world.cluster(1, nothing).await.remove(0)
}

/// Runs `task` twice at once on `node`, with a shared state. Returns that state.
async fn race<S, F>(node: &Node, state: S, task: fn(Arc<S>, usize) -> F) -> Arc<S>
where
    S: Send + Sync + 'static,
    F: Future<Output = ()> + Send + 'static,
{
    let state = Arc::new(state);
    let tasks = [0, 1].map(|number| task(state.clone(), number));
    let both = on(node, async { join_all(tasks.map(tokio::spawn)).await });
    timeout(secs(1), both).await.expect("no deadlock");
    state
}

async fn lose_an_update(world: World, preempts: bool) {
    let node = start(&world, preempts).await;
    let counter = race(&node, Counter::default(), |it, _| async move { it.add().await }).await;
    assert_eq!(*counter.0.lock().await, 2, "an update is lost");
}

#[test]
fn a_lost_update_is_found_shrunk_and_replayed() {
    let parts = ["an update is lost", "by chance it needs: tasks\n"];
    assert_found_and_replayed(0..200, &parts, |world| lose_an_update(world, true));
}

#[test]
fn the_lost_update_needs_both_the_opt_in_and_the_bug() {
    check(0..50, |world| lose_an_update(world, false));
    check(0..50, |world| async move {
        let node = start(&world, true).await;
        let counter =
            race(&node, Mutex::new(0), |it, _| async move { *it.lock().await += 1 }).await;
        assert_eq!(*counter.lock().await, 2);
    });
}

#[test]
fn a_lost_update_is_found_between_tasks_that_a_node_spawns_or_a_timer_wakes() {
    for sleeps in [false, true] {
        let text = report(0..200, move |world| async move {
            let (node, counter) = (start(&world, true).await, Arc::new(Counter::default()));
            let tasks = [counter.clone(), counter.clone()].map(|counter| async move {
                if sleeps {
                    sleep(secs(1)).await;
                }
                counter.add().await;
            });
            let both = node.runtime().spawn(async { join_all(tasks.map(tokio::spawn)).await });
            both.await.expect("the node runs");
            assert_eq!(*counter.0.lock().await, 2, "an update is lost");
        });
        assert_says(&text, &["an update is lost"]);
    }
}

#[test]
fn a_lost_update_between_two_handlers_is_found() {
    let text = report(0..200, |world| async move {
        world.use_tokio().await;
        let (nodes, counter) = (world.cluster(2, nothing).await, Arc::new(Counter::default()));
        world.preempt_tasks();
        nodes[1].add_service(counter.clone()).expect("added");
        let client = CounterClient(nodes[0].client(2));
        assert!(join_all([client.add(), client.add()]).await.iter().all(Result::is_ok));
        assert_eq!(*counter.0.lock().await, 2, "an update is lost");
    });
    assert_says(&text, &["an update is lost"]);
}

#[test]
fn a_deadlock_by_lock_order_is_found() {
    let text = report(0..200, |world| async move {
        let node = start(&world, true).await;
        race(&node, [(); 2].map(Mutex::new), |locks, first| async move {
            let _both = (locks[first].lock().await, locks[1 - first].lock().await);
        })
        .await;
    });
    assert_says(&text, &["no deadlock"]);
}

#[test]
fn spawned_writes_that_overtake_each_other_are_found() {
    let text = report(0..200, |world| async move {
        let (node, (log, mut written)) = (start(&world, true).await, mpsc::channel(2));
        race(&node, log, |log, number| async move { log.send(number).await.unwrap() }).await;
        assert_eq!(written.recv().await, Some(0), "the writes are reordered");
    });
    assert_says(&text, &["the writes are reordered"]);
}

#[test]
fn preemption_without_tokio_is_refused() {
    let text = report(0..1, |world| async move { world.preempt_tasks() });
    assert_says(&text, &["`world.use_tokio().await` comes before"]);
}
