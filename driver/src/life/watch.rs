//! The member list as users read it: [`Members`] is a snapshot, and [`Watch`] a stream of changes.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::future::poll_fn;
use std::ops::Deref;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};

use arc_swap::ArcSwap;
use chinwag_core::id::NodeId;
use chinwag_core::membership::{Event, Snapshot};
use chinwag_core::select::{Outstanding, Topology};

use crate::base::debug_as_display;
use crate::base::limits::WATCH_EVENTS_MAX;
use crate::base::streak::Streak;
use crate::base::sync::lock;

/// An immutable snapshot of the cluster's members. It is cheap to clone. Ask the node again for a
/// newer one.
#[derive(Clone)]
pub struct Members {
    snapshot: Arc<Snapshot>,
}

impl Deref for Members {
    type Target = Snapshot;

    fn deref(&self) -> &Snapshot {
        &self.snapshot
    }
}

impl fmt::Debug for Members {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (**self).fmt(f)
    }
}

/// The current member list. The node task publishes it, and readers take no lock.
pub(crate) struct SharedView {
    current: ArcSwap<Snapshot>,
    /// The version of `current`, which is cheaper to read here. It is stored first, so it is never
    /// older than a list that a reader has seen.
    version: AtomicU64,
    /// The members grouped for selection. It is rebuilt lazily and may lag `current`, because the
    /// view changes with every suspicion, even if nothing selects members.
    topology: ArcSwap<Topology>,
    /// Whether the topology has ever been requested. Until then, outstanding calls are not counted.
    has_selected: AtomicBool,
    /// The lock held while the topology is rebuilt, so that each one derives from its predecessor.
    topology_writer: Mutex<()>,
    /// Counts the polls in which a watch reports the node's end, so that a loop over an ended watch
    /// yields now and then.
    ends: Arc<Streak>,
    watches: Arc<Mutex<Watches>>,
}

/// The event queues of all live watches. A watch removes its queue when it is dropped.
#[derive(Default)]
struct Watches {
    queues: BTreeMap<u64, Arc<Queue>>,
    next_key: u64,
    /// Whether the node has ended, so that no more events will come.
    is_closed: bool,
}

impl SharedView {
    /// Starts with `snapshot`. `seed` determines which members are selected first.
    pub(crate) fn new(snapshot: Snapshot, seed: u64) -> Self {
        let version = snapshot.version();
        let local = snapshot.local();
        let topology = Topology::new(version, local.id, local.data_center(), snapshot.members());
        let is_guest = !local.state.is_live();
        let topology = if is_guest { topology.without_local() } else { topology };
        Self {
            topology: ArcSwap::from_pointee(topology.seeded(seed)),
            has_selected: AtomicBool::new(false),
            topology_writer: Mutex::new(()),
            version: version.into(),
            current: ArcSwap::from_pointee(snapshot),
            ends: Arc::default(),
            watches: Arc::default(),
        }
    }

    pub(crate) fn members(&self) -> Members {
        Members { snapshot: self.current.load_full() }
    }

    /// Returns the version of the current member list, or of one that is about to be published.
    #[inline]
    pub(crate) fn version(&self) -> u64 {
        self.version.load(Ordering::SeqCst)
    }

    /// Returns the topology for the current member list, and rebuilds it first if the list has
    /// changed. Otherwise it costs two atomic loads.
    pub(crate) fn topology(&self) -> arc_swap::Guard<Arc<Topology>> {
        // Read before writing, so that cores can keep sharing the cache line.
        if !self.has_selected.load(Ordering::Relaxed) {
            self.has_selected.store(true, Ordering::Relaxed);
        }

        let topology = self.topology.load();
        if topology.version() == self.version() {
            return topology;
        }

        // Compare again under the lock, because another thread may have rebuilt it meanwhile.
        let _writer = lock(&self.topology_writer);
        let topology = self.topology.load();
        let snapshot = self.current.load();
        if topology.version() != snapshot.version() {
            let local = snapshot.local();
            let version = snapshot.version();
            let data_center = local.data_center();
            let next = topology.next(version, local.id, data_center, snapshot.members());
            self.topology.store(Arc::new(next));
        }
        self.topology.load()
    }

    /// Counts a call to `peer` as outstanding until the returned guard is dropped. Returns `None`
    /// if no selection has been made yet, or `peer` is not in the topology.
    #[inline]
    pub(crate) fn outstanding(&self, peer: NodeId) -> Option<Outstanding> {
        if !self.has_selected.load(Ordering::Relaxed) {
            return None;
        }
        self.topology.load().load(peer).map(|load| load.begin())
    }

    /// Publishes the new member list, if any, and then sends `events` to all watches. In this
    /// order, a reader of an event always sees its effect in the list.
    pub(crate) fn publish(&self, snapshot: Option<Snapshot>, events: &[Event]) {
        let mut wakers = Vec::new();
        {
            // Hold the lock that `watch` takes, so that a new watch gets a view and exactly the
            // events after that view.
            let watches = lock(&self.watches);
            if let Some(snapshot) = snapshot {
                self.version.store(snapshot.version(), Ordering::SeqCst);
                self.current.store(Arc::new(snapshot));
            }
            wakers.extend(watches.queues.values().filter_map(|queue| queue.push(events)));
        }
        wakers.into_iter().for_each(Waker::wake);
    }

    pub(crate) fn watch(&self) -> Watch {
        let mut watches = lock(&self.watches);
        let queue = Arc::new(Queue::default());
        watches.next_key += 1;
        let key = watches.next_key;
        if watches.is_closed {
            lock(&queue.state).is_closed = true;
        } else {
            watches.queues.insert(key, queue.clone());
        }
        let watches = self.watches.clone();
        let ends = self.ends.clone();
        Watch { queue, members: self.members(), key, watches, ends }
    }

    /// Closes all watches. Each still returns its queued events before it ends.
    pub(crate) fn close(&self) {
        let queues = {
            let mut watches = lock(&self.watches);
            watches.is_closed = true;
            std::mem::take(&mut watches.queues)
        };
        for queue in queues.into_values() {
            let waker = {
                let mut state = lock(&queue.state);
                state.is_closed = true;
                state.waker.take()
            };
            if let Some(waker) = waker {
                waker.wake();
            }
        }
    }
}

#[derive(Default)]
struct Queue {
    state: Mutex<QueueState>,
}

#[derive(Default)]
struct QueueState {
    events: VecDeque<Event>,
    /// The number of events dropped since the last one in `events`, because the queue was full.
    lost: u64,
    /// Whether anything was published since the last `poll_published`. A publication without events
    /// counts too, because the local node's own entry may have changed.
    is_stale: bool,
    is_closed: bool,
    waker: Option<Waker>,
}

impl Queue {
    fn push(&self, events: &[Event]) -> Option<Waker> {
        let mut state = lock(&self.state);
        for event in events {
            state.push(event);
        }
        state.is_stale = true;
        state.waker.take()
    }
}

impl QueueState {
    fn push(&mut self, event: &Event) {
        // After dropped events, two slots are needed: one for the `Lost` that marks the gap, and
        // one for this event.
        let is_gap = self.lost > 0;
        if self.events.len() + usize::from(is_gap) >= WATCH_EVENTS_MAX {
            self.lost += 1;
            return;
        }
        if is_gap {
            self.events.push_back(Event::Lost(std::mem::take(&mut self.lost)));
        }
        self.events.push_back(event.clone());
    }

    fn pop(&mut self) -> Option<Event> {
        if let Some(event) = self.events.pop_front() {
            return Some(event);
        }
        (self.lost > 0).then(|| Event::Lost(std::mem::take(&mut self.lost)))
    }
}

/// A stream of membership events. [`Watch::members`] is the view when the watch was created, and
/// applying the [`Event`]s to it gives every later view.
///
/// A watch buffers [`WATCH_EVENTS_MAX`] events for a slow reader. Further events are dropped, and
/// one [`Event::Lost`] marks the gap; read [`Node::members`](crate::Node::members) then. An event
/// is delivered after the view that contains it is published. A watch does not keep the node alive.
pub struct Watch {
    queue: Arc<Queue>,
    members: Members,
    /// The key of this watch's queue in `watches`.
    key: u64,
    watches: Arc<Mutex<Watches>>,
    ends: Arc<Streak>,
}

impl Drop for Watch {
    fn drop(&mut self) {
        let _removed = { lock(&self.watches).queues.remove(&self.key) };
    }
}

impl Watch {
    /// Returns the view from before the first event.
    pub fn members(&self) -> &Members {
        &self.members
    }

    /// Waits for the next event. Returns `None` once the node has ended and all events are read.
    ///
    /// Dropping the future loses nothing.
    pub async fn next(&mut self) -> Option<Event> {
        poll_fn(|cx| self.poll_next(cx)).await
    }

    /// Polls for the next event. This is [`Watch::next`] for hand-written futures.
    pub fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Event>> {
        // A waker is user code: it is cloned and dropped while nothing is locked.
        let waker = cx.waker().clone();
        let _replaced = {
            let mut state = lock(&self.queue.state);
            if let Some(event) = state.pop() {
                return Poll::Ready(Some(event));
            }
            if state.is_closed {
                drop(state);
                return self.ends.poll_extend(cx).map(|()| None);
            }
            state.waker.replace(waker)
        };
        Poll::Pending
    }

    /// Returns the next event without waiting, or `None` if none is queued.
    pub fn try_next(&mut self) -> Option<Event> {
        lock(&self.queue.state).pop()
    }

    /// Returns `Ready(true)` if anything was published since the last call, and otherwise
    /// `Ready(false)` once the node has ended. Discards the queued events.
    pub(crate) fn poll_published(&mut self, cx: &mut Context<'_>) -> Poll<bool> {
        let waker = cx.waker().clone();
        let _dropped = {
            let mut state = lock(&self.queue.state);
            let events = std::mem::take(&mut state.events);
            state.lost = 0;
            if std::mem::take(&mut state.is_stale) {
                return Poll::Ready(true);
            }
            if state.is_closed {
                drop(state);
                return self.ends.poll_extend(cx).map(|()| false);
            }
            (events, state.waker.replace(waker))
        };
        Poll::Pending
    }
}

impl futures_core::Stream for Watch {
    type Item = Event;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Event>> {
        Watch::poll_next(&mut self, cx)
    }
}

impl fmt::Debug for Watch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = lock(&self.queue.state);
        f.debug_struct("Watch")
            .field("waiting", &state.events.len())
            .field("lost", &state.lost)
            .finish()
    }
}

/// The reason why [`Node::wait_for`](crate::Node::wait_for) gave up.
#[derive(Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum WaitError {
    /// The time ran out.
    #[error(
        "the view did not satisfy the condition in time; if a member is missing, the log says \
         what came of each seed, and so does `Node::seed_failure`"
    )]
    TimedOut,
    /// The node ended.
    #[error("the node ended: it was shut down, or its runtime has ended")]
    Closed,
}

debug_as_display!(WaitError);

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use chinwag_core::clock::{SharedHlc, Timestamp};
    use chinwag_core::id::Epoch;
    use chinwag_core::membership::{Config, Local, Membership, Metadata};
    use chinwag_core::time::{Instant, Now, WallTime};

    use super::*;

    fn numbered(number: u64) -> Event {
        let from = number.into();
        let stamp = Timestamp::default();
        let payload = bytes::Bytes::new();
        Event::Broadcast { from, number: 1, stamp, payload }
    }

    #[test]
    fn a_slow_reader_learns_how_much_it_missed_and_where() {
        let queue = Queue::default();
        let burst: Vec<Event> = (0..).map(numbered).take(WATCH_EVENTS_MAX + 10).collect();
        assert!(queue.push(&burst).is_none());
        let mut state = lock(&queue.state);
        assert_eq!(state.pop(), Some(numbered(0)));
        assert_eq!(state.pop(), Some(numbered(1)));
        state.push(&numbered(5_000));
        let rest: Vec<Event> = std::iter::from_fn(|| state.pop()).collect();
        assert_eq!(rest.len(), WATCH_EVENTS_MAX, "never more than the limit");
        assert_eq!(rest[rest.len() - 2..], [Event::Lost(10), numbered(5_000)]);
    }

    #[test]
    fn a_watch_is_registered_until_it_is_dropped() {
        let local = Local {
            id: 1.into(),
            epoch: Epoch::new(1),
            addr: "10.0.0.1:1".parse().expect("an address"),
            metadata: Metadata::new(),
        };
        let now = Now { mono: Instant::ZERO, wall: WallTime::from_nanos(1 << 60) };
        let clock = Arc::new(SharedHlc::new(Duration::from_millis(500)));
        let machine = Membership::new(Config::lan(), local, clock, 1, now).expect("a valid config");
        let view = SharedView::new(machine.snapshot(), 0);
        for _ in 0..10_000 {
            drop(view.watch());
        }
        let kept = view.watch();
        assert_eq!(lock(&view.watches).queues.len(), 1);
        drop(kept);
        assert!(lock(&view.watches).queues.is_empty());
    }

    #[test]
    fn what_was_lost_last_is_reported_too() {
        let queue = Queue::default();
        let burst: Vec<Event> = (0..).map(numbered).take(WATCH_EVENTS_MAX + 3).collect();
        queue.push(&burst);
        let mut state = lock(&queue.state);
        let all: Vec<Event> = std::iter::from_fn(|| state.pop()).collect();
        assert_eq!(all.len(), WATCH_EVENTS_MAX + 1);
        assert_eq!(all.last(), Some(&Event::Lost(3)));
        assert_eq!(state.pop(), None);
    }
}
