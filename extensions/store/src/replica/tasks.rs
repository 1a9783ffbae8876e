//! Runs work in tasks of the node, so that the work does not depend on a caller's future.
//!
//! A user may stop polling a future, or drop it. A write in that future could then stop between the
//! storage and the index, or hold a lock for ever. A task of the node is always polled, and ends
//! with the node.
//!
//! A caller that waits for the task's result holds no handle to the node, because that would keep
//! the node alive.

use chinwag::Node;
use futures_lite::future::or;
use futures_util::FutureExt as _;
use tokio::sync::oneshot;

use super::error::Failure;

/// Starts `work` in a task of `node`, and returns the receiver of its result. Dropping the receiver
/// cancels the work. The receiver fails if the node ends first.
pub(super) fn spawn_while_wanted<T: Send + 'static>(
    node: &Node,
    work: impl Future<Output = T> + Send + 'static,
) -> oneshot::Receiver<T> {
    let (mut sender, receiver) = oneshot::channel();
    node.spawn(async move {
        let unwanted = sender.closed().map(|()| None);
        let result = or(unwanted, work.map(Some)).await;
        if let Some(result) = result {
            let _wanted_or_not = sender.send(result);
        }
    });
    receiver
}

/// Runs `work` to completion in a task of `node`, and waits for its result without keeping the node
/// alive.
pub(super) async fn detach<T: Send + 'static>(
    node: Node,
    work: impl Future<Output = T> + Send + 'static,
) -> Result<T, Failure> {
    let (sender, receiver) = async_channel::bounded(1);
    node.spawn(async move {
        // This fails only if the caller has stopped waiting.
        let _ = sender.try_send(work.await);
    });

    drop(node);
    receiver.recv().await.map_err(|_| Failure::Closed)
}
