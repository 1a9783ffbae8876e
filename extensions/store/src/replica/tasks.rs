//! Work that runs in tasks of the node, so that it does not depend on a caller's future.

use std::sync::atomic::Ordering;

use chinwag::Node;
use chinwag::runtime::BoxFuture;
use futures_lite::future::or;
use futures_util::FutureExt as _;

use super::{Failure, Replica};
use crate::model::lock;
use crate::storage::any::{Closed, Opened, StorageError};

impl Replica {
    /// Runs `call` on the storage, and counts a failure. Once any call has had to wait, calls run
    /// in node tasks: a caller's future that held the storage would keep its file open after the
    /// node has ended.
    pub(super) async fn call<T: Send + 'static>(
        &self,
        call: impl FnOnce(&Opened) -> BoxFuture<Result<T, StorageError>> + Send + 'static,
    ) -> Result<T, StorageError> {
        let (storage, closed) = (self.storage.clone(), || StorageError::new(Closed));
        let mut calling = Box::pin(async move {
            let storage = lock(&storage).clone()?;
            Some(call(&storage).await)
        });
        if !self.has_storage_waited() {
            if let Some(result) = calling.as_mut().now_or_never() {
                return self.counted(result.ok_or_else(closed)?);
            }
            self.has_storage_waited.store(true, Ordering::Relaxed);
        }
        self.counted(self.while_wanted(calling).await.ok().flatten().ok_or_else(closed)?)
    }

    pub(crate) fn has_storage_waited(&self) -> bool {
        self.has_storage_waited.load(Ordering::Relaxed)
    }

    /// Runs `work` like [`Self::to_the_end`], but without a task if it does not have to wait.
    pub(super) async fn finish_inline_or_in_task<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Result<T, Failure> {
        let (node, mut work) = (self.node()?, Box::pin(work));
        if !self.has_storage_waited()
            && let Some(done) = node.runtime().enter(|| work.as_mut().now_or_never())
        {
            return Ok(done);
        }
        detach(node, work).await
    }

    /// Runs `work` in a node task and returns its result. The work continues while the caller's
    /// future is not polled, and is cancelled when that future is dropped.
    pub(crate) async fn while_wanted<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Result<T, Failure> {
        let (mut sender, receiver) = tokio::sync::oneshot::channel();
        self.node()?.spawn(async move {
            let unwanted = sender.closed().map(|()| None);
            let done = or(unwanted, work.map(Some)).await;
            if let Some(done) = done {
                let _wanted_or_not = sender.send(done);
            }
        });
        receiver.await.map_err(|_| Failure::Closed)
    }

    /// Runs `work` to completion in a node task and returns its result. The work continues even if
    /// the caller's future is dropped, so a write is never left half done.
    pub(crate) async fn to_the_end<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Result<T, Failure> {
        detach(self.node()?, work).await
    }
}

/// Runs `work` in a task of `node`, and waits for its result without keeping the node alive.
async fn detach<T: Send + 'static>(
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
