//! [`WriteQueue`]: the users' writes that wait for their turn at the storage (PROTOCOL.md §6.1.7).
//!
//! Suppose that a program on A starts 10,000 writes at once, and A's disk needs a minute for them.
//! If all went to the storage, a write that B replicates to A would wait behind them, and time out.
//! The disk would also go on saving writes whose callers have long given up.
//!
//! So only a *window* of bytes may be at the storage at once, and a user's write waits here for a
//! [`Permit`], its share of that window. A write begins only if it fits into the window, or if no
//! other is running. A waiting write has no version yet, so it has no effect if its caller gives
//! up.
//!
//! The writes of peers do not wait here. But the window also sets the size of a *background batch*
//! while the disk is busy. That is a batch of replication or of an exchange, for which no user
//! waits.
//!
//! The [`Policy`] makes all decisions, and knows each write by its *ticket*, its place in the order
//! of arrival. This file gives the policy the time, and wakes the writes.
//!
//! The [glossary](crate::glossary) defines the other terms.

mod costs;
mod policy;
mod window;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use chinwag::NodeRuntime;
use chinwag::extension::Ticket;
use chinwag::protocol::time::Instant;
use tokio::sync::oneshot;

use crate::model::lock;
use policy::{BackgroundBatch, Policy, Start};
pub(super) use window::Completion;

pub(crate) struct WriteQueue {
    runtime: NodeRuntime,
    state: Mutex<WriteQueueState>,
}

struct WriteQueueState {
    policy: Policy,
    waiting: BTreeMap<Ticket, oneshot::Sender<Permit>>,
}

/// The outcome of [`CallerGuard::enter`].
pub(crate) enum Entered {
    Begun(Permit),
    Waiting(QueuePlace),
}

impl WriteQueue {
    pub(super) fn new(runtime: NodeRuntime, timeout: Duration) -> Self {
        let state = WriteQueueState { policy: Policy::new(timeout), waiting: BTreeMap::new() };
        Self { runtime, state: Mutex::new(state) }
    }

    /// Returns the guard of a caller that is about to write.
    pub(crate) const fn caller(self: &Arc<Self>) -> CallerGuard<'_> {
        CallerGuard { queue: self, ticket: None }
    }

    /// Begins a series of background batches. The result chooses the size of each.
    pub(crate) fn background(&self) -> Background<'_> {
        Background { queue: self, previous: Mutex::default() }
    }

    /// Records the times of a completed call of the storage, from which the window gets its size.
    pub(super) fn note_completion(&self, completion: Completion, now: Instant) {
        lock(&self.state).policy.handle_completion(completion, now);
    }

    /// Records a peer's write that has just been stored. `load` is the bytes of all writes that
    /// were running when it `began`, its own included.
    pub(crate) fn note_write_of_peer(&self, load: usize, began: Instant) {
        let took = self.now().since(began);
        lock(&self.state).policy.handle_write_of_peer(load, took);
    }

    /// Gives their permits to the waiting writes that may begin.
    fn admit<'a>(self: &'a Arc<Self>, mut state: MutexGuard<'a, WriteQueueState>) {
        while !state.waiting.is_empty()
            && let Some(start) = state.policy.poll_start(self.now())
        {
            let waiter = state.waiting.remove(&start.ticket).expect("each write has its sender");
            // The lock is released first, because an unwanted permit takes it when it is dropped.
            drop(state);
            drop(waiter.send(Permit { queue: self.clone(), start }));
            state = lock(&self.state);
        }
    }

    fn now(&self) -> Instant {
        self.runtime.now().mono
    }
}

/// A guard that tells the queue if a caller gives up, at whichever step of its write.
pub(crate) struct CallerGuard<'a> {
    queue: &'a Arc<WriteQueue>,
    ticket: Option<Ticket>,
}

impl CallerGuard<'_> {
    /// Adds the caller's write, of `len` bytes. `keys` are the hashes of its keys.
    pub(crate) fn enter(&mut self, len: usize, keys: &mut dyn Iterator<Item = u64>) -> Entered {
        let queue = self.queue.clone();
        let now = queue.now();

        let mut state = lock(&self.queue.state);
        let (ticket, start) = state.policy.enter(len, keys, now);
        self.ticket = Some(ticket);
        if let Some(start) = start {
            return Entered::Begun(Permit { queue, start });
        }

        let (sender, mut permit) = oneshot::channel();
        state.waiting.insert(ticket, sender);
        self.queue.admit(state);

        // The write may be the next one, and then it has its permit already.
        match permit.try_recv() {
            Ok(permit) => Entered::Begun(permit),
            Err(_) => Entered::Waiting(QueuePlace { queue, ticket, permit }),
        }
    }

    /// Drops the guard of a caller that has got its result, and so has not given up.
    pub(crate) fn finish(mut self) {
        self.ticket = None;
    }
}

impl Drop for CallerGuard<'_> {
    fn drop(&mut self) {
        if let Some(ticket) = self.ticket {
            let now = self.queue.now();
            lock(&self.queue.state).policy.handle_loss(ticket, now);
        }
    }
}

/// A waiting write's place in the queue, which it loses when dropped.
pub(crate) struct QueuePlace {
    queue: Arc<WriteQueue>,
    ticket: Ticket,
    permit: oneshot::Receiver<Permit>,
}

impl QueuePlace {
    /// Waits until the write may begin.
    pub(crate) async fn permit(mut self) -> Permit {
        (&mut self.permit).await.expect("the queue keeps the sender until it sends")
    }
}

impl Drop for QueuePlace {
    fn drop(&mut self) {
        let mut state = lock(&self.queue.state);
        // A write that has got its permit is no longer listed. One that still waits may have held
        // up later writes, which can begin now.
        if let Some(_dropped_outside_the_lock) = state.waiting.remove(&self.ticket) {
            state.policy.cancel(self.ticket);
            self.queue.admit(state);
        }
    }
}

/// A write's share of the window. Dropping it lets further writes begin.
pub(crate) struct Permit {
    queue: Arc<WriteQueue>,
    start: Start,
}

impl Permit {
    /// Records that the write has its versions, so that later writes of its keys may begin.
    pub(crate) fn note_versions(&mut self) {
        let mut state = lock(&self.queue.state);
        state.policy.handle_versions(&mut self.start);
        self.queue.admit(state);
    }

    /// Gives back the permit of a write that was stored, and records the time that it took.
    pub(crate) fn finish(self) {
        let now = self.queue.now();
        lock(&self.queue.state).policy.handle_stored(self.start, now);
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut state = lock(&self.queue.state);
        state.policy.handle_end(self.start);
        self.queue.admit(state);
    }
}

/// A series of batches to one storage, for which no user waits.
pub(crate) struct Background<'a> {
    queue: &'a WriteQueue,
    previous: Mutex<BackgroundBatch>,
}

impl Background<'_> {
    /// Returns the most documents in the next batch.
    pub(crate) fn batch_max(&self) -> usize {
        let now = self.queue.now();
        let previous = *lock(&self.previous);
        lock(&self.queue.state).policy.background_batch_max(previous, now)
    }

    /// Awaits `store`, which stores a batch of `count` documents, and records its time.
    pub(crate) async fn timed<T>(&self, count: usize, store: impl Future<Output = T>) -> T {
        let began = self.queue.now();
        let result = store.await;
        let took = self.queue.now().since(began);
        *lock(&self.previous) = BackgroundBatch { count, took };
        result
    }
}
