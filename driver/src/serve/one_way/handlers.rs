//! The limits on starting handlers of one-way messages: how many may run at once, and the lock that
//! runs serial handlers one at a time (`docs/protocol.md` §5.6.3).

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex};

use crate::base::limits::ONE_WAYS_MAX;
use crate::base::sync::{TaskWaker, WaitList, lock};
use crate::base::watermark::Watermark;
use crate::life::state::NodeState;
use crate::life::unfinished::Work;

/// A service name and a method name.
pub(super) type Names = (&'static str, &'static str);

/// The node-wide count and limits of unfinished one-way handlers. They are counted apart from call
/// handlers, so that neither kind can starve the other.
pub(super) struct AllHandlers {
    count: AtomicUsize,
    count_max: usize,
    /// The limit on the bytes of messages held by the unfinished handlers of one mailbox, for
    /// messages from the node to itself. It is half of `request_budget`, as for a peer's messages
    /// on their connection.
    local_len_max: usize,
    /// The number of handlers that have ended. Waiting mailboxes read it to detect progress.
    pub(super) ended: AtomicU64,
    /// The wakers of the mailboxes that wait for `count` to fall below `count_max`.
    pub(super) room: WaitList,
    locks: Mutex<BTreeMap<&'static str, Arc<SerialLock>>>,
    /// The number of each method's handlers that were dropped before their end.
    dropped: Mutex<BTreeMap<String, usize>>,
}

/// The count of one mailbox's one-way handlers that have started and not finished. These handlers
/// outlive their connection, but not the node.
pub(super) struct Handlers {
    pub(super) all: Arc<AllHandlers>,
    is_local: bool,
    count: AtomicUsize,
    /// The total bytes of the messages that the unfinished handlers hold.
    len: AtomicUsize,
    by_method: Mutex<BTreeMap<Names, usize>>,
    /// Wakes the mailbox's task when one of its handlers ends.
    pub(super) task_waker: TaskWaker,
}

/// A ticket lock that runs the serial handlers of one service one at a time, first come first
/// served.
#[derive(Default)]
pub(super) struct SerialLock {
    tickets: AtomicU64,
    pub(super) served: Watermark,
}

/// A ticket for a service's `SerialLock`. Its handler may run once `lock.served` reaches `ticket`.
/// Dropping it lets the next handler run.
pub(super) struct Permit {
    pub(super) lock: Arc<SerialLock>,
    pub(super) ticket: u64,
}

/// A guard that counts one unfinished one-way handler in the [`Handlers`] of its mailbox and in the
/// node's total. Dropping it frees that capacity and wakes waiting mailboxes.
pub(super) struct Running {
    handlers: Arc<Handlers>,
    names: Names,
    len: usize,
    has_ended: bool,
    _permit: Option<Permit>,
    _work: Work,
}

impl AllHandlers {
    pub(super) fn new(node: &NodeState, divisor: usize) -> Arc<Self> {
        Arc::new(Self {
            count: AtomicUsize::new(0),
            count_max: node.one_way_handlers_max() / divisor,
            local_len_max: node.rpc.request_budget as usize / 2,
            ended: AtomicU64::new(0),
            room: WaitList::default(),
            locks: Mutex::default(),
            dropped: Mutex::default(),
        })
    }

    /// Returns the methods whose handlers were dropped before their end, each with their number.
    pub(super) fn dropped(&self) -> BTreeMap<String, usize> {
        lock(&self.dropped).clone()
    }

    /// Takes the next ticket for the serial lock of `service`. The caller must wait until the
    /// ticket is served.
    pub(super) fn permit(&self, service: &'static str) -> Permit {
        let serial = lock(&self.locks).entry(service).or_default().clone();
        Permit { ticket: serial.tickets.fetch_add(1, SeqCst), lock: serial }
    }
}

impl Handlers {
    pub(super) fn new(all: &Arc<AllHandlers>, is_local: bool) -> Arc<Self> {
        Arc::new(Self {
            all: all.clone(),
            is_local,
            count: AtomicUsize::new(0),
            len: AtomicUsize::new(0),
            by_method: Mutex::default(),
            task_waker: TaskWaker::default(),
        })
    }

    /// Returns whether both this mailbox's limits and the node's limit allow another handler to
    /// start.
    #[inline]
    pub(super) fn have_room(&self) -> bool {
        self.have_own_room() && self.all.count.load(SeqCst) < self.all.count_max
    }

    /// Returns whether this mailbox's own limits allow another handler to start, ignoring the
    /// node's limit.
    #[inline]
    pub(super) fn have_own_room(&self) -> bool {
        self.count.load(SeqCst) < ONE_WAYS_MAX
            && (!self.is_local || self.len.load(SeqCst) < self.all.local_len_max)
    }

    /// Returns the method with the most unfinished handlers in this mailbox, and their number.
    pub(super) fn busiest(&self) -> Option<(Names, usize)> {
        let by_method = lock(&self.by_method);
        by_method.iter().max_by_key(|&(_, count)| count).map(|(&names, &count)| (names, count))
    }

    /// Counts an unfinished handler whose message has `len` bytes, until the returned guard is
    /// dropped. The guard also holds `permit` and `work`.
    pub(super) fn add(
        self: &Arc<Self>,
        names: Names,
        len: usize,
        permit: Option<Permit>,
        work: Work,
    ) -> Running {
        self.all.count.fetch_add(1, SeqCst);
        self.count.fetch_add(1, SeqCst);
        self.len.fetch_add(len, SeqCst);
        *lock(&self.by_method).entry(names).or_default() += 1;
        Running {
            handlers: self.clone(),
            names,
            len,
            has_ended: false,
            _permit: permit,
            _work: work,
        }
    }
}

impl Running {
    /// Drops the guard of a handler that has run to its end.
    pub(super) fn end(mut self) {
        self.has_ended = true;
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let Handlers { all, count, len, by_method, task_waker, .. } = &*self.handlers;
        if !self.has_ended {
            let (service, method) = self.names;
            *lock(&all.dropped).entry(format!("{service}.{method}")).or_default() += 1;
        }

        {
            let mut by_method = lock(by_method);
            if let Some(count) = by_method.remove(&self.names).filter(|&count| count > 1) {
                by_method.insert(self.names, count - 1);
            }
        }
        count.fetch_sub(1, SeqCst);
        len.fetch_sub(self.len, SeqCst);
        all.ended.fetch_add(1, SeqCst);
        if all.count.fetch_sub(1, SeqCst) == all.count_max {
            all.room.wake_all();
        }
        task_waker.wake();
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.lock.served.advance(self.ticket + 1);
    }
}
