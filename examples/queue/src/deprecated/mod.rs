//! Items that only programs of earlier releases use. Do not copy them.
#![expect(deprecated, reason = "they use each other")]

mod reopening;

use std::sync::Arc;

use chinwag_openraft::{RedbLog, ReplicaError};
use chinwag_store::{Storage, StoreExtension};
use chinwag_tokio::Node;
use futures_lite::future::or;

pub use self::reopening::Reopening;
use crate::{Error, Mode, NodeSettings, Queue, Starting, start_node};

/// Calls [`start_with`] for a first deployment.
///
/// # Errors
/// As [`start_with`].
#[deprecated(note = "use `start_node`, and `Queue::set_up` within `Node::run`")]
pub async fn start(
    settings: NodeSettings,
    log: RedbLog,
    disk: impl Storage,
) -> Result<(Node, Starting), Error> {
    start_with(settings, log, disk, Mode::Found).await
}

/// Starts the node, and returns it with the future that starts its queue.
///
/// # Errors
/// As [`start_node`].
#[deprecated(note = "use `start_node`, and `Queue::set_up` within `Node::run`")]
pub async fn start_with(
    settings: NodeSettings,
    log: RedbLog,
    disk: impl Storage,
    mode: Mode,
) -> Result<(Node, Starting), Error> {
    let node = start_node(settings).await?;
    let starting = start_queue(node.clone().into(), log, StoreExtension::new(disk), mode);
    Ok((node, starting))
}

impl Queue {
    /// Like [`Queue::set_up`] for a first deployment, but it also fails when Raft does.
    #[deprecated(note = "use `Queue::set_up` within `Node::run`")]
    pub fn start(node: &chinwag::Node, log: RedbLog, disk: impl Storage) -> Starting {
        start_queue(node.clone(), log, StoreExtension::new(disk), Mode::Found)
    }

    /// Waits until this node's Raft replica has failed, as it does on a full disk.
    #[deprecated(note = "`Node::run` returns then")]
    pub async fn failed(&self) -> Error {
        match self.jobs.stopped().await {
            error @ ReplicaError::Failed(_) => error.into(),
            _ => std::future::pending().await,
        }
    }
}

fn start_queue(node: chinwag::Node, log: RedbLog, store: StoreExtension, mode: Mode) -> Starting {
    let condition = node.condition("queue");
    Box::pin(async move {
        let queue = Queue::assemble(&node, log, store, mode).await?;
        condition.set_ready();
        or(queue.clone().offer(&node), async { Err(queue.failed().await) }).await
    })
}

/// Runs the queue that is `starting` until it fails or `terminated` returns. Then the node leaves.
///
/// # Errors
/// The queue has not started or has failed, so the process should be restarted. Or the node has
/// ended before its leave.
#[deprecated(note = "use `Node::run`")]
pub async fn serve(
    node: &Node,
    starting: impl Future<Output = Result<Arc<Queue>, Error>>,
    terminated: impl Future,
) -> Result<(), Error> {
    let failed = async { Err(starting.await?.failed().await) };
    let stopped = async {
        terminated.await;
        Ok(())
    };
    let result = or(failed, stopped).await;
    node.leave().await?;
    node.shutdown().await;
    result
}
