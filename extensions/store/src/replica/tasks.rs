//! Work that runs in tasks of the node, so that it does not depend on a caller's future.

use std::sync::atomic::Ordering;
use std::task::{Context, Poll, Waker};

use chinwag::runtime::BoxFuture;
use futures_lite::future::or;
use futures_util::FutureExt as _;

use super::{Failure, Replica};
use crate::model::lock;
use crate::storage::any::{Closed, Opened, StorageError};

impl Replica {
    /// Runs `read` on the storage, and counts a failure. Once any read has had to wait, reads run
    /// in node tasks: a caller's future that held the storage would keep its file open after the
    /// node has ended.
    pub(super) async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Opened) -> BoxFuture<Result<T, StorageError>> + Send + 'static,
    ) -> Result<T, StorageError> {
        let (storage, closed) = (self.storage.clone(), || StorageError::new(Closed));
        let mut reading = Box::pin(async move {
            let storage = lock(&storage).clone()?;
            Some(read(&storage).await)
        });
        if !self.has_read_waited.load(Ordering::Relaxed) {
            if let Poll::Ready(read) =
                reading.as_mut().poll(&mut Context::from_waker(Waker::noop()))
            {
                return self.counted(read.ok_or_else(closed)?);
            }
            self.has_read_waited.store(true, Ordering::Relaxed);
        }
        self.counted(self.while_wanted(reading).await.ok().flatten().ok_or_else(closed)?)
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
        let (sender, receiver) = async_channel::bounded(1);
        self.node()?.spawn(async move {
            // This fails only if the caller has stopped waiting.
            let _ = sender.try_send(work.await);
        });
        receiver.recv().await.map_err(|_| Failure::Closed)
    }
}
