//! The driver's synchronisation primitives: short locks, a [`TaskWaker`] that wakes one task, and
//! lists of waiting futures. `driver/wakers` checks them for lost wake-ups.
//!
//! # Order of locks
//!
//! To prevent deadlocks, nest the driver's locks only in these orders, from left to right:
//!
//! - the endpoint → the table of links, or the seal
//! - the table of links, or a `SharedChannel` → a link → the link that replaces it → a `Pipe`
//! - the list of watches → one watch

use std::collections::BTreeMap;
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::PoisonError;
use std::sync::atomic::Ordering;
use std::task::{Poll, Waker};

use super::primitives::{AtomicBool, Mutex, MutexGuard};

/// Locks `mutex` and ignores poisoning. That is safe because every critical section keeps its data
/// consistent wherever it can panic.
pub(crate) fn lock<T: ?Sized>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A waker slot and a "notified" flag for one task. Notifying a task that is already notified costs
/// one atomic swap. Wakers are user code, so they are cloned, dropped and woken with no lock held.
///
/// The task calls [`TaskWaker::begin`] at the start of each poll, and then checks all its inputs.
/// Other tasks change an input first, and then call [`TaskWaker::wake`]. So no change is missed.
#[derive(Debug, Default)]
pub(crate) struct TaskWaker {
    is_notified: AtomicBool,
    waker: Mutex<Option<Waker>>,
}

impl TaskWaker {
    /// Stores the task's waker and clears the flag. Returns whether the task was notified.
    pub(crate) fn begin(&self, waker: &Waker) -> bool {
        let is_known = lock(&self.waker).as_ref().is_some_and(|known| known.will_wake(waker));
        if !is_known {
            let waker = waker.clone();
            let _replaced = { lock(&self.waker).replace(waker) };
        }
        self.is_notified.swap(false, Ordering::SeqCst)
    }

    /// Suppresses wake-ups until the next `begin`, because the task has already woken itself.
    pub(crate) fn mute(&self) {
        self.is_notified.store(true, Ordering::SeqCst);
    }

    /// Wakes the task for a change made under a mutex that the task locks after
    /// [`TaskWaker::begin`]. This is cheaper than `wake`: if the task is already notified, it only
    /// reads the flag, so cores can share the cache line.
    ///
    /// A read is enough. If the task held the mutex before the change, its `begin` is visible here.
    /// Otherwise the task will see the change.
    #[inline]
    pub(crate) fn wake_after_unlock(&self) {
        if !self.is_notified.load(Ordering::SeqCst) {
            self.wake();
        }
    }

    /// Returns whether the task is already notified and will poll again. Call this under a mutex
    /// that the task locks, as for [`TaskWaker::wake_after_unlock`].
    #[inline]
    pub(crate) fn is_notified(&self) -> bool {
        self.is_notified.load(Ordering::SeqCst)
    }

    pub(crate) fn wake(&self) {
        if self.is_notified.swap(true, Ordering::SeqCst) {
            return;
        }
        // Take the waker: the task stores it again in `begin`, and wake-ups are ignored until then.
        let waker = { lock(&self.waker).take() };
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

/// The wakers of the futures that wait for an event. Each future has a [`Registration`] that
/// removes its waker on drop, so the list never outgrows the live futures.
///
/// Wakers are user code: they are cloned, dropped and woken while the list is not locked.
#[derive(Debug, Default)]
pub(crate) struct WaitList {
    waiting: Mutex<Waiting>,
}

#[derive(Debug, Default)]
struct Waiting {
    wakers: BTreeMap<u64, Waker>,
    next_key: u64,
}

impl WaitList {
    /// Returns a registration that has no waker in the list yet.
    pub(crate) fn registration(&self) -> Registration<'_> {
        Registration { list: self, key: None }
    }

    /// Stores `waker` for the next [`WaitList::wake_all`], under `key` if given and otherwise under
    /// a new key. Returns the key, which the caller must eventually pass to [`WaitList::remove`].
    pub(crate) fn insert(&self, key: Option<u64>, waker: &Waker) -> u64 {
        let waker = waker.clone();
        let (key, _replaced) = {
            let mut waiting = lock(&self.waiting);
            let key = key.unwrap_or_else(|| {
                waiting.next_key += 1;
                waiting.next_key
            });
            (key, waiting.wakers.insert(key, waker))
        };
        key
    }

    /// Removes and wakes the waker stored under `key`, if there is one.
    pub(crate) fn wake(&self, key: u64) {
        let waker = { lock(&self.waiting).wakers.remove(&key) };
        waker.into_iter().for_each(Waker::wake);
    }

    /// Removes the waker stored under `key` without waking it.
    pub(crate) fn remove(&self, key: u64) {
        let _removed = { lock(&self.waiting).wakers.remove(&key) };
    }

    /// Returns the number of stored wakers.
    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        lock(&self.waiting).wakers.len()
    }

    /// Wakes every future that waits. Each has to register again to be woken once more.
    pub(crate) fn wake_all(&self) {
        let woken = std::mem::take(&mut lock(&self.waiting).wakers);
        woken.into_values().for_each(Waker::wake);
    }
}

/// One future's entry in a [`WaitList`]. Dropping it removes the future's waker.
#[derive(Debug)]
pub(crate) struct Registration<'a> {
    list: &'a WaitList,
    key: Option<u64>,
}

impl Registration<'_> {
    /// Stores `waker` for the next [`WaitList::wake_all`], replacing this registration's earlier
    /// one.
    pub(crate) fn register(&mut self, waker: &Waker) {
        self.key = Some(self.list.insert(self.key, waker));
    }
}

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        if let Some(key) = self.key {
            self.list.remove(key);
        }
    }
}

/// Returns the output of the future that is ready first, and drops the other one.
pub(crate) async fn first_of<T>(one: impl Future<Output = T>, other: impl Future<Output = T>) -> T {
    let mut one = pin!(one);
    let mut other = pin!(other);
    poll_fn(|cx| match one.as_mut().poll(cx) {
        Poll::Pending => other.as_mut().poll(cx),
        ready => ready,
    })
    .await
}
