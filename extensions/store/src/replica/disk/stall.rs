//! Notices a storage that is hung or too slow, and ends the waits for it (PROTOCOL.md §6.1.5,
//! §6.1.6).
//!
//! Suppose that A's disk hangs. It returns no error, so A's users would wait for ever, and their
//! writes would pile up. A time limit for each write is no cure: after a burst, a healthy disk also
//! keeps the last writes waiting for longer than `timeout`.
//!
//! The invariant is that a wait for a hung storage ends, while a long queue that moves fails no
//! write. So this module measures the time between completions:
//!
//! - A storage is *stuck* from its latest completion for as long as writes wait. It is *stalled*
//!   once that has lasted `timeout`, and waiting and new writes then fail. A caller also fails once
//!   the same write has been the oldest for `timeout` of its wait.
//! - A storage may complete several writes together, in one *transaction*. The time since the
//!   previous completion counts as the time of that transaction.
//! - A storage is *slow* once a write has taken `timeout`, and its transaction three quarters of
//!   `timeout`. That makes the node unready, so that calls can go elsewhere.
//!
//! The [glossary](crate::glossary) defines the other terms.

use std::collections::VecDeque;
use std::sync::Mutex;
use std::time::Duration;

use chinwag::protocol::time::Instant;
use futures_lite::future::or;

use super::Disk;
use super::queue::Completion;
use crate::model::lock;
use crate::storage::any::StorageError;

/// The writes that wait for the storage.
#[derive(Default)]
pub(super) struct Writes {
    /// The numbers of the waiting writes, in ascending order.
    waiting: VecDeque<u64>,
    /// The number of the latest write.
    latest: u64,
    /// The time since which writes have waited and none has completed.
    stuck_since: Option<Instant>,
    /// The number of writes that waited at `stuck_since`.
    stuck_count: usize,
    /// The time since which the oldest waiting write has been the oldest.
    first_since: Option<Instant>,
    /// Whether transactions complete, but take too long.
    are_slow: bool,
}

/// A guard that lists one write in [`Writes`].
struct WaitingWrite<'a> {
    all: &'a Mutex<Writes>,
    number: u64,
}

impl<'a> WaitingWrite<'a> {
    /// Lists a write that begins `now`.
    fn begin(all: &'a Mutex<Writes>, now: Instant) -> Self {
        let mut writes = lock(all);
        writes.latest += 1;
        let number = writes.latest;
        writes.waiting.push_back(number);

        // These times only start with this write if no other waits.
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

        // The transaction began at the previous completion, and the writes that waited then may
        // have shared it.
        let stuck_since = writes.stuck_since.unwrap_or(now);
        let transaction = now.since(stuck_since).min(took);
        let calls = u32::try_from(writes.stuck_count).unwrap_or(u32::MAX);

        writes.stuck_since = Some(now);
        writes.stuck_count = writes.waiting.len() - 1;
        Completion { took, transaction, calls, keys }
    }
}

impl Drop for WaitingWrite<'_> {
    fn drop(&mut self) {
        let mut writes = lock(self.all);
        if let Ok(position) = writes.waiting.binary_search(&self.number) {
            writes.waiting.remove(position);
        }

        if writes.waiting.is_empty() {
            writes.stuck_since = None;
            writes.first_since = None;
        }
    }
}

impl Disk {
    /// Awaits `write`, which is a call of the storage for `keys` keys, and records its progress.
    pub(crate) async fn tracked<T>(&self, keys: usize, write: impl Future<Output = T>) -> T {
        let runtime = self.runtime();
        let began = runtime.now().mono;
        let waiting = WaitingWrite::begin(&self.writes, began);

        let result = write.await;

        let now = runtime.now().mono;
        let completion = waiting.complete(keys, now.since(began), now);
        self.queue.note_completion(completion, now);
        self.note_speed(completion);
        result
    }

    /// Decides from a completed write whether the storage is slow. The limit for leaving that state
    /// is lower than the one for entering it, so a write between the two changes nothing.
    fn note_speed(&self, Completion { took, transaction, .. }: Completion) {
        // With the default timeout, this forgives a transaction with two syncs of 1.5 s.
        let transaction_max = self.timeout / 4 * 3;
        // A write that is late only because of a long queue has a short transaction.
        let is_slow = took >= self.timeout && transaction >= transaction_max;

        let mut writes = lock(&self.writes);
        if took < transaction_max {
            // Even with its time in the queue, this write was quicker than a slow transaction.
            writes.are_slow = false;
        } else if is_slow && !writes.are_slow {
            writes.are_slow = true;
            drop(writes);
            let local = self.me;
            tracing::warn!(target: "chinwag::store", %local, ?took, "its disk is too slow");
        }
    }

    pub(crate) fn is_slow(&self) -> bool {
        lock(&self.writes).are_slow
    }

    /// Returns whether no write waits for the storage.
    pub(crate) fn is_idle(&self) -> bool {
        lock(&self.writes).waiting.is_empty()
    }

    /// Logs, counts and reports a failure if the storage has been stuck for `time`. Returns whether
    /// it has.
    pub(crate) fn fail_if_stalled(&self, time: Duration) -> bool {
        let Some(error) = self.stall(time) else { return false };

        let local = self.me;
        tracing::warn!(target: "chinwag::store", %local, "{error}");
        lock(&self.counters).storage_errors += 1;
        self.note_failure(&error);
        true
    }

    /// Returns an error if writes have waited for `time`, and none has completed meanwhile.
    fn stall(&self, time: Duration) -> Option<StorageError> {
        let stuck_since = lock(&self.writes).stuck_since?;
        let stuck_for = self.runtime().now().mono.since(stuck_since);
        if stuck_for < time {
            return None;
        }
        Some(StorageError::new(Hung::Writes(time)))
    }

    /// Awaits `work`, which may have to write, until the storage has completed no write for
    /// `timeout`. If that is so already, `work` never begins, so nothing piles up behind a disk
    /// that hangs. A long queue that moves fails nothing.
    pub(crate) async fn unless_stalled<T>(
        &self,
        work: impl Future<Output = T>,
    ) -> Result<T, StorageError> {
        if let Some(error) = self.stall(self.timeout) {
            return Err(error);
        }
        or(async { Ok(work.await) }, self.fail_once_stalled()).await
    }

    /// Fails once the storage has been stuck for `timeout`, or once the same write has been the
    /// oldest for `timeout` of the caller's wait. Never succeeds.
    async fn fail_once_stalled<T>(&self) -> Result<T, StorageError> {
        let runtime = self.runtime();
        let began = runtime.now().mono;
        loop {
            if let Some(error) = self.stall(self.timeout) {
                return Err(error);
            }

            // A storage can hang in one write while it completes later ones.
            let now = runtime.now().mono;
            let Writes { stuck_since, first_since, .. } = *lock(&self.writes);
            let blocked_since = first_since.unwrap_or(now).max(began);
            if first_since.is_some() && now.since(blocked_since) >= self.timeout {
                return Err(StorageError::new(Hung::TooLate));
            }

            let next_check = stuck_since.unwrap_or(now).min(blocked_since) + self.timeout;
            runtime.sleep_until(next_check).await;
            // An ended runtime has no timers. Each sleep would return at once, so this loop would
            // spin.
            if runtime.has_ended() {
                return std::future::pending().await;
            }
        }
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
            self.note_result(Err(StorageError::new(Hung::TooLate)))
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
