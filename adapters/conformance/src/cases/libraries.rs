//! The time, tasks and randomness that a node gives to libraries, with or without a handle.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use chinwag::node_runtime::JoinError;
use chinwag::{ClusterExtension, Guest, Node, NodeRuntime, View, message, service};
use futures_lite::future::yield_now;

use crate::Host;
use crate::patient_nodes::{cluster, start};
use crate::probe::PATIENCE;
use crate::tools::{Tally, poll_and_drop, spawn};

/// The ids of the current runtime and of the current node; 0 for none.
fn current() -> [u64; 2] {
    let ids = [
        NodeRuntime::try_current().map(|runtime| runtime.id()),
        Node::current().map(|node| node.id()),
    ];
    ids.map(|id| id.map_or(0, |id| id.get()))
}

#[message(name = "where")]
struct Where;

/// Counts the handlers that found the node with this id, before and after a wait.
struct Library(u64, Arc<Tally>);

#[service(name = "library")]
impl Library {
    async fn place(&self, _: View<Where>) {
        assert_eq!(current(), [self.0; 2]);
        yield_now().await;
        assert_eq!(current(), [self.0; 2]);
        self.1.add();
    }
}

impl ClusterExtension for Library {
    type Output = [u64; 2];
    type Error = chinwag::error::AddServiceError;

    async fn init(self, node: &Node) -> Result<[u64; 2], Self::Error> {
        yield_now().await;
        node.add_service(self).map(|()| current())
    }
}

/// Each handler and task finds its own node, although several nodes share the threads.
pub async fn handlers_and_tasks_find_their_node(host: &dyn Host) {
    let nodes = cluster(host, 2).await;
    let one = &nodes[0].0;
    let two = &nodes[1].0;
    let found = Arc::new(Tally::default());
    assert_eq!(two.add_extension(Library(2, found.clone())).await, Ok([2, 2]));
    for caller in [one, two] {
        let client = caller.client::<Library>(2).timeout(PATIENCE);
        client.call(&Where).await.expect("answered");
        client.one_way(&Where).expect("queued");
    }
    found.reaches(4).await;
    let client = two.client::<Library>(2).timeout(PATIENCE);
    let nested = one.runtime().spawn(async move {
        client.call(&Where).await.expect("answered");
        NodeRuntime::current().spawn(async { current() }).await
    });
    assert_eq!(nested.await, Ok(Ok([1, 1])));
    assert_eq!(two.runtime().scope(async { current() }).await, [2, 2]);
    assert_eq!(one.runtime().enter(current), [1, 1]);
    assert_eq!(current(), [0, 0]);
    assert_eq!(spawn(&*host.runtime(), async { current() }).await, [0, 0]);
    let mut guest = Guest::builder([one.advertised_addr().to_string()]).cluster("test").id(9);
    if let Some(secret) = host.secret() {
        guest = guest.secret(secret);
    }
    let guest = guest.connect_on(host.runtime()).await.expect("connected");
    assert_eq!(guest.runtime().spawn(async { current() }).await, Ok([9, 0]));
}

/// After the node ends, its runtime's clock and randomness still work, but its tasks stop.
pub async fn the_runtime_of_a_node_does_not_keep_it_alive(host: &dyn Host) {
    let node = start(host, 1, &[]).await;
    let runtime = node.downgrade().runtime();
    let held = runtime.clone();
    let task = runtime.spawn(async move { held.sleep(100 * PATIENCE).await });
    assert!(!runtime.has_ended());
    drop(node);
    assert!(runtime.has_ended());
    assert_eq!(task.await, Err(JoinError::NodeEnded));
    assert_eq!(runtime.spawn(async {}).await, Err(JoinError::NodeEnded));
    assert_eq!(runtime.enter(current), [1, 0]);
    assert_ne!(runtime.rng().next_u64(), runtime.rng().next_u64());
    runtime.sleep(Duration::from_millis(1)).await;
}

/// A task's resources are freed before its handle is ready. Dropping the handle does not stop it.
pub async fn a_task_has_a_result_or_a_reason(host: &dyn Host) {
    let node = start(host, 1, &[]).await;
    let runtime = node.runtime();
    let begun = Arc::new(Tally::default());
    let held = begun.clone();
    let task = runtime.spawn(async move {
        held.add();
        pending::<()>().await;
    });
    begun.reaches(1).await;
    assert!(!task.is_finished());
    task.abort();
    assert_eq!(task.await, Err(JoinError::Aborted));
    assert_eq!(Arc::strong_count(&begun), 1);
    let panics = runtime.spawn(async { panic!("on purpose") });
    assert_eq!(panics.await, Err::<(), _>(JoinError::Panicked));
    let held = begun.clone();
    drop(runtime.spawn(async move { held.add() }));
    begun.reaches(2).await;
}

/// Checks that a timeout expires and a sleep can be reset, both on the node's clock.
pub async fn a_timeout_gives_up_and_a_sleep_moves(host: &dyn Host) {
    let node = start(host, 1, &[]).await;
    let runtime = node.runtime();
    let moment = Duration::from_millis(5);
    let deadline = runtime.now().mono + moment;
    assert!(runtime.timeout_at(deadline, pending::<()>()).await.is_err());
    assert!(runtime.now().mono >= deadline);
    assert_eq!(runtime.timeout(Duration::ZERO, async { 7 }).await, Ok(7));
    let mut sleep = runtime.sleep(100 * PATIENCE);
    assert!(poll_and_drop(&mut sleep).is_pending());
    for _ in 0..2 {
        sleep.reset(runtime.now().mono + moment);
        (&mut sleep).await;
        assert!(runtime.now().mono >= sleep.deadline());
    }
}
