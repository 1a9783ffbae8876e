//! [`WriteQueue`]: the users' writes that wait for their turn at the storage (PROTOCOL.md §6.1.7).
//! They have no version yet, so one whose caller gives up costs nothing.

mod window;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chinwag::NodeRuntime;
use chinwag::protocol::time::Instant;
use tokio::sync::oneshot;

use crate::model::limits::{BATCH_MAX, DOCUMENT_LEN_MIN};
use crate::model::lock;
pub(super) use window::Completion;
use window::{Sample, Window};

/// The number of documents that a background batch may have however small the window is.
const BACKGROUND_BATCH_MIN: usize = 8;

/// The divisor of `timeout` that gives the time of a call from which the storage counts as busy.
const BUSY_DIVISOR: u32 = 64;

pub(crate) struct WriteQueue {
    runtime: NodeRuntime,
    timeout: Duration,
    state: Mutex<State>,
}

struct State {
    window: Window,
    /// The number of writes that have their turn.
    begun: usize,
    /// The bytes of those writes.
    begun_len: usize,
    /// The other writes, numbered in the order of their arrival.
    waiting: BTreeMap<u64, Waiter>,
    arrivals: u64,
    /// The longest wait after which a caller has recently given up.
    patience: Duration,
    /// The time at which `patience` is forgotten.
    patience_until: Instant,
    /// The time until which the storage counts as busy, after its latest long call.
    busy_until: Instant,
}

struct Waiter {
    len: usize,
    since: Instant,
    turn: oneshot::Sender<Turn>,
}

/// The outcome of [`WriteQueue::enter`].
pub(super) enum Entered {
    Begun(Turn),
    Waiting(Place),
}

impl WriteQueue {
    pub(super) fn new(runtime: NodeRuntime, timeout: Duration) -> Self {
        let state = State {
            window: Window::new(timeout),
            begun: 0,
            begun_len: 0,
            waiting: BTreeMap::new(),
            arrivals: 0,
            patience: Duration::ZERO,
            patience_until: Instant::ZERO,
            busy_until: Instant::ZERO,
        };
        Self { runtime, timeout, state: Mutex::new(state) }
    }

    /// Adds a write of `len` bytes.
    pub(super) fn enter(self: &Arc<Self>, len: usize) -> Entered {
        let now = self.runtime.now().mono;
        let mut state = lock(&self.state);
        if state.waiting.is_empty() && state.has_room_for(len) {
            return Entered::Begun(self.begin(&mut state, len, now));
        }
        let (sender, receiver) = oneshot::channel();
        state.arrivals += 1;
        let number = state.arrivals;
        state.waiting.insert(number, Waiter { len, since: now, turn: sender });
        Entered::Waiting(Place { queue: self.clone(), number, turn: receiver })
    }

    /// Returns the guard of a caller that has waited for its write `since` then.
    pub(crate) const fn caller(&self, since: Instant) -> Caller<'_> {
        Caller { queue: self, since: Some(since) }
    }

    pub(super) fn note_completion(&self, completion: Completion, now: Instant) {
        let mut state = lock(&self.state);
        state.window.handle_completion(completion, now);
        if completion.took >= self.timeout / BUSY_DIVISOR {
            state.busy_until = now + self.timeout;
        }
    }

    /// Keeps the window up to date while only peers write. With this write, `load` bytes had begun.
    pub(super) fn note_write_of_peer(&self, load: usize, began: Instant) {
        let took = self.runtime.now().mono.since(began);
        let mut state = lock(&self.state);
        if state.begun == 0 {
            let is_smallest = state.window.len() <= BACKGROUND_BATCH_MIN * DOCUMENT_LEN_MIN;
            state.window.handle_write(Sample { took, load, is_smallest }, None);
        }
    }

    /// Returns the most documents in a batch for which no user waits. While the storage is busy, a
    /// full one would delay the users' writes, here or on a peer with a similar disk.
    pub(crate) fn background_batch_max(&self) -> usize {
        let now = self.runtime.now().mono;
        let state = lock(&self.state);
        if now >= state.busy_until {
            return BATCH_MAX;
        }
        (state.window.len() / DOCUMENT_LEN_MIN).clamp(BACKGROUND_BATCH_MIN, BATCH_MAX)
    }

    fn begin(self: &Arc<Self>, state: &mut State, len: usize, now: Instant) -> Turn {
        state.begun += 1;
        state.begun_len += len;
        Turn { queue: self.clone(), len, load: state.begun_len, since: now }
    }
}

impl State {
    const fn has_room_for(&self, len: usize) -> bool {
        self.begun == 0 || self.begun_len + len <= self.window.len()
    }

    fn patience(&self, now: Instant) -> Option<Duration> {
        (now < self.patience_until).then_some(self.patience)
    }

    /// Removes the write that is next, if the window has room for it.
    fn pop(&mut self, now: Instant) -> Option<Waiter> {
        let oldest = self.waiting.first_key_value()?;
        // While callers give up, the oldest is about to, unless it has proved far more patient.
        let may_give_up = self.patience(now).is_some_and(|it| now.since(oldest.1.since) < 2 * it);
        let (&number, next) = if may_give_up { self.waiting.last_key_value()? } else { oldest };
        if self.has_room_for(next.len) { self.waiting.remove(&number) } else { None }
    }
}

/// A waiting write's place in the queue, which it loses when dropped.
pub(super) struct Place {
    queue: Arc<WriteQueue>,
    number: u64,
    turn: oneshot::Receiver<Turn>,
}

impl Place {
    pub(super) async fn turn(mut self) -> Turn {
        (&mut self.turn).await.expect("the queue keeps the sender until it sends")
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let _dropped_outside_the_lock = lock(&self.queue.state).waiting.remove(&self.number);
    }
}

/// A write's share of the window. Dropping it lets further writes begin.
pub(super) struct Turn {
    queue: Arc<WriteQueue>,
    len: usize,
    /// The bytes of this write, and of those that were ahead of it.
    load: usize,
    since: Instant,
}

impl Turn {
    /// Ends the turn of a write that was stored, and so shows the speed of the storage.
    pub(super) fn finish(self) {
        let now = self.queue.runtime.now().mono;
        let mut state = lock(&self.queue.state);
        let patience = state.patience(now);
        let took = now.since(self.since);
        let sample = Sample { took, load: self.load, is_smallest: self.load == self.len };
        state.window.handle_write(sample, patience);
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let mut state = lock(&self.queue.state);
        state.begun -= 1;
        state.begun_len -= self.len;
        if state.waiting.is_empty() {
            return;
        }
        drop(state);
        let now = self.queue.runtime.now().mono;
        loop {
            let mut state = lock(&self.queue.state);
            let Some(next) = state.pop(now) else { return };
            let turn = self.queue.begin(&mut state, next.len, now);
            drop(state);
            let _wanted_or_not = next.turn.send(turn);
        }
    }
}

/// A guard that tells the queue if a caller gives up, at whichever step of its write.
pub(crate) struct Caller<'a> {
    queue: &'a WriteQueue,
    since: Option<Instant>,
}

impl Caller<'_> {
    /// Ends the wait of a caller that gets its result.
    pub(crate) fn finish(mut self) {
        self.since = None;
    }
}

impl Drop for Caller<'_> {
    fn drop(&mut self) {
        let Some(since) = self.since else { return };
        let now = self.queue.runtime.now().mono;
        let waited = now.since(since);
        let mut state = lock(&self.queue.state);
        if state.patience(now) <= Some(waited) {
            state.patience = waited;
            state.patience_until = now + self.queue.timeout;
        }
    }
}
