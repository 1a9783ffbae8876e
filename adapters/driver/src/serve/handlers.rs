//! The room that handlers of one-way messages need before they begin: a place among the running
//! ones, and the turn of a serial one (`docs/protocol.md` §5.6.3).

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex};

use crate::base::limits::ONE_WAYS_MAX;
use crate::base::milestone::Milestone;
use crate::base::state::NodeState;
use crate::base::sync::{Bell, WaitList, lock};
use crate::base::unfinished::Work;

/// The names of a service and of its method.
type Names = (&'static str, &'static str);

/// The one-way handlers of a node that wait. They are counted apart from those of calls, so that
/// neither kind keeps the other out.
pub(super) struct AllHandlers {
    count: AtomicUsize,
    count_max: usize,
    /// Bytes that the handlers of one channel of the node to itself may hold. Messages of a peer
    /// are charged to the request budget of their connection, and have the same share there.
    local_len_max: usize,
    /// The handlers that have ended.
    pub(super) ended: AtomicU64,
    /// The mailboxes that wait until there are fewer of them.
    pub(super) room: WaitList,
    locks: Mutex<BTreeMap<&'static str, Arc<SerialLock>>>,
}

/// The handlers of one mailbox that wait. They outlive their connection, but not the node.
pub(super) struct Handlers {
    pub(super) all: Arc<AllHandlers>,
    is_local: bool,
    count: AtomicUsize,
    /// Bytes of their messages.
    len: AtomicUsize,
    by_method: Mutex<BTreeMap<Names, usize>>,
    /// Rings the mailbox's task when one ends.
    pub(super) bell: Bell,
}

/// Lets the serial handlers of one service run one at a time, in the order in which they ask.
#[derive(Default)]
pub(super) struct SerialLock {
    tickets: AtomicU64,
    pub(super) served: Milestone,
}

/// The right to run a serial handler, once its ticket is served. Its drop lets the next one run.
pub(super) struct Permit {
    pub(super) lock: Arc<SerialLock>,
    pub(super) ticket: u64,
}

/// One handler among the [`Handlers`] of its mailbox, and among those of its node.
pub(super) struct Running {
    handlers: Arc<Handlers>,
    names: Names,
    len: usize,
    _permit: Option<Permit>,
    _work: Work,
}

impl AllHandlers {
    pub(super) fn new(node: &NodeState) -> Arc<Self> {
        Arc::new(Self {
            count: AtomicUsize::new(0),
            count_max: node.one_way_handlers_max(),
            local_len_max: node.rpc.request_budget as usize / 2,
            ended: AtomicU64::new(0),
            room: WaitList::default(),
            locks: Mutex::default(),
        })
    }

    /// Queues for the serial lock of `service`.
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
            bell: Bell::default(),
        })
    }

    /// Whether a further one may begin.
    #[inline]
    pub(super) fn have_room(&self) -> bool {
        self.have_own_room() && self.all.count.load(SeqCst) < self.all.count_max
    }

    /// Whether a further one may begin as far as this mailbox's own handlers are concerned.
    #[inline]
    pub(super) fn have_own_room(&self) -> bool {
        self.count.load(SeqCst) < ONE_WAYS_MAX
            && (!self.is_local || self.len.load(SeqCst) < self.all.local_len_max)
    }

    /// The method that has most of them, and how many.
    pub(super) fn busiest(&self) -> Option<(Names, usize)> {
        let by_method = lock(&self.by_method);
        by_method.iter().max_by_key(|&(_, count)| count).map(|(&names, &count)| (names, count))
    }

    /// Counts a handler whose message has `len` bytes, until the result is dropped.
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
        Running { handlers: self.clone(), names, len, _permit: permit, _work: work }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let Handlers { all, count, len, by_method, bell, .. } = &*self.handlers;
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
        bell.ring();
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.lock.served.advance(self.ticket + 1);
    }
}
