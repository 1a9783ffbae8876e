//! Notices a storage that is hung or too slow, and ends the waits for it (PROTOCOL.md §6.1.5,
//! §6.1.6).

use std::sync::Mutex;
use std::time::Duration;

use chinwag::protocol::time::Instant;
use futures_lite::future::or;

use super::Replica;
use crate::model::lock;
use crate::storage::any::StorageError;

/// The writes that wait for the storage.
#[derive(Default)]
pub(super) struct Writes {
    count: usize,
    /// The time since which writes have waited and none has completed.
    stuck_since: Option<Instant>,
    /// Whether writes complete, but too late for their callers.
    are_slow: bool,
}

/// A guard that counts one write in [`Writes`].
struct Waiting<'a>(&'a Mutex<Writes>);

impl<'a> Waiting<'a> {
    fn begin(all: &'a Mutex<Writes>, now: Instant) -> Self {
        let mut writes = lock(all);
        writes.count += 1;
        writes.stuck_since.get_or_insert(now);
        Self(all)
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        let mut writes = lock(self.0);
        writes.count -= 1;
        if writes.count == 0 {
            writes.stuck_since = None;
        }
    }
}

impl Replica {
    /// Awaits `write`, which is a call of the storage, and records its progress.
    pub(super) async fn tracked<T>(&self, write: impl Future<Output = T>) -> T {
        let runtime = self.runtime();
        let began = runtime.now().mono;
        let _waiting = Waiting::begin(&self.writes, began);
        let result = write.await;
        self.note_completed(began, runtime.now().mono);
        result
    }

    fn note_completed(&self, began: Instant, now: Instant) {
        let took = now.since(began);
        let mut writes = lock(&self.writes);
        writes.stuck_since = Some(now);
        // Under load a write takes twice as long, because it waits for the running transaction.
        if took < self.config.timeout / 2 {
            writes.are_slow = false;
        } else if took >= self.config.timeout && !writes.are_slow {
            writes.are_slow = true;
            drop(writes);
            let local = self.me;
            tracing::warn!(target: "chinwag::store", %local, ?took, "its disk is too slow");
        }
    }

    pub(super) fn is_storage_slow(&self) -> bool {
        lock(&self.writes).are_slow
    }

    pub(super) fn is_storage_idle(&self) -> bool {
        lock(&self.writes).count == 0
    }

    /// Returns an error if writes have waited for `time`, and none has completed meanwhile.
    pub(super) fn stall(&self, time: Duration) -> Option<StorageError> {
        let since = lock(&self.writes).stuck_since?;
        let is_stalled = self.runtime().now().mono.since(since) >= time;
        is_stalled.then(|| StorageError::new(Hung::Writes(time)))
    }

    /// Awaits `work`, which may have to write, until the storage has completed no write for
    /// `timeout`. If that is so already, `work` never begins, so nothing piles up behind a disk
    /// that hangs. A long queue that moves fails nothing.
    pub(crate) async fn unless_stalled<T>(
        &self,
        work: impl Future<Output = T>,
    ) -> Result<T, StorageError> {
        let timeout = self.config.timeout;
        if let Some(error) = self.stall(timeout) {
            return Err(error);
        }
        let stalled = async {
            let runtime = self.runtime();
            loop {
                let since = lock(&self.writes).stuck_since;
                runtime.sleep_until(since.unwrap_or_else(|| runtime.now().mono) + timeout).await;
                if let Some(error) = self.stall(timeout) {
                    return Err(error);
                } else if runtime.has_ended() {
                    return std::future::pending().await;
                }
            }
        };
        or(async { Ok(work.await) }, stalled).await
    }

    /// Awaits a user's `write` up to its deadline `until`. As in [`Self::unless_stalled`], it never
    /// begins if the storage is stalled.
    pub(super) async fn write_by<T>(
        &self,
        until: Instant,
        write: impl Future<Output = T>,
    ) -> Result<T, StorageError> {
        if let Some(error) = self.stall(self.config.timeout) {
            return Err(error);
        }
        let too_late = async {
            let runtime = self.runtime();
            runtime.sleep_until(until).await;
            if runtime.has_ended() {
                // The write itself reports that the store is closed.
                return std::future::pending().await;
            }
            Err(StorageError::new(Hung::TooLate))
        };
        or(async { Ok(write.await) }, too_late).await
    }

    /// Awaits `read` of the storage for at most `timeout`. A longer read is a failure of the
    /// storage.
    pub(crate) async fn read_within<T>(
        &self,
        timeout: Duration,
        read: impl Future<Output = Result<T, StorageError>>,
    ) -> Result<T, StorageError> {
        let too_late = async {
            self.runtime().sleep(timeout).await;
            self.counted(Err(StorageError::new(Hung::TooLate)))
        };
        or(read, too_late).await
    }
}

/// The error for a storage that does not answer.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Hung {
    #[error("its disk has completed no write for {0:?}")]
    Writes(Duration),
    #[error("its disk has not answered within the timeout")]
    TooLate,
}
