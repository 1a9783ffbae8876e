//! Notices a storage that is hung or too slow, and ends the waits for it (PROTOCOL.md §6.1.5,
//! §6.1.6).

use std::collections::VecDeque;
use std::sync::Mutex;
use std::time::Duration;

use chinwag::protocol::time::Instant;
use futures_lite::future::or;

use super::Replica;
use super::queue::Completion;
use crate::model::lock;
use crate::storage::any::StorageError;

/// The writes that wait for the storage.
#[derive(Default)]
pub(super) struct Writes {
    /// Their numbers, in ascending order.
    waiting: VecDeque<u64>,
    /// The number of the latest write.
    latest: u64,
    /// The time since which writes have waited and none has completed.
    stuck_since: Option<Instant>,
    /// The number of writes that waited at that time.
    stuck_count: usize,
    /// The time since which the first of `waiting` has been the first.
    first_since: Option<Instant>,
    /// Whether transactions complete, but take too long.
    are_slow: bool,
}

/// A guard that lists one write in [`Writes`].
struct Waiting<'a> {
    all: &'a Mutex<Writes>,
    number: u64,
}

impl<'a> Waiting<'a> {
    fn begin(all: &'a Mutex<Writes>, now: Instant) -> Self {
        let mut writes = lock(all);
        writes.latest += 1;
        let number = writes.latest;
        writes.waiting.push_back(number);
        writes.stuck_since.get_or_insert(now);
        writes.stuck_count = writes.stuck_count.max(1);
        writes.first_since.get_or_insert(now);
        Self { all, number }
    }

    /// Records that the write of `keys` keys, which `took` this time, has completed.
    fn complete(self, keys: usize, took: Duration, now: Instant) -> Completion {
        let mut writes = lock(self.all);
        if writes.waiting.front() == Some(&self.number) {
            writes.first_since = Some(now);
        }
        let transaction = now.since(writes.stuck_since.replace(now).unwrap_or(now)).min(took);
        let calls = u32::try_from(writes.stuck_count).unwrap_or(u32::MAX);
        writes.stuck_count = writes.waiting.len() - 1;
        Completion { took, transaction, calls, keys }
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        let mut writes = lock(self.all);
        if let Ok(at) = writes.waiting.binary_search(&self.number) {
            writes.waiting.remove(at);
        }
        if writes.waiting.is_empty() {
            writes.stuck_since = None;
            writes.first_since = None;
        }
    }
}

impl Replica {
    /// Awaits `write`, which is a call of the storage for `keys` keys, and records its progress.
    pub(super) async fn tracked<T>(&self, keys: usize, write: impl Future<Output = T>) -> T {
        let runtime = self.runtime();
        let began = runtime.now().mono;
        let waiting = Waiting::begin(&self.writes, began);
        let result = write.await;
        let now = runtime.now().mono;
        let completion = waiting.complete(keys, now.since(began), now);
        self.queue.note_completion(completion, now);
        self.note_speed(completion);
        result
    }

    fn note_speed(&self, Completion { took, transaction, .. }: Completion) {
        // With the default timeout, this forgives a transaction with two syncs of 1.5 s.
        let transaction_max = self.config.timeout / 4 * 3;
        let is_slow = took >= self.config.timeout && transaction >= transaction_max;
        let mut writes = lock(&self.writes);
        if took < transaction_max {
            writes.are_slow = false;
        } else if is_slow && !writes.are_slow {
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
        lock(&self.writes).waiting.is_empty()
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
            let began = runtime.now().mono;
            loop {
                if let Some(error) = self.stall(timeout) {
                    return Err(error);
                }
                let now = runtime.now().mono;
                let Writes { stuck_since, first_since, .. } = *lock(&self.writes);
                // A storage can hang in one write while it completes later ones.
                let blocked_since = first_since.unwrap_or(now).max(began);
                if first_since.is_some() && now.since(blocked_since) >= timeout {
                    return Err(StorageError::new(Hung::TooLate));
                }
                runtime.sleep_until(stuck_since.unwrap_or(now).min(blocked_since) + timeout).await;
                if runtime.has_ended() {
                    return std::future::pending().await;
                }
            }
        };
        or(async { Ok(work.await) }, stalled).await
    }

    /// Awaits one of the reads for a message. A replica that catches up uses one peer at a time, so
    /// it must not wait for a hung disk as long as it would for a slow link. A read that is late
    /// goes on if the storage still takes a write.
    pub(crate) async fn read_part<T>(
        &self,
        read: impl Future<Output = Result<T, StorageError>>,
    ) -> Result<T, StorageError> {
        let hung = async {
            self.runtime().sleep(self.config.timeout).await;
            Box::pin(self.unless_stalled(self.probe_storage())).await??;
            std::future::pending().await
        };
        or(read, hung).await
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
