//! [`Room`]: calls that wait for room, whose turn it is, and which have stalled
//! (`docs/protocol.md` §5.12.2); and gossip that waits for the peer's hello (§5.1.1).

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::mem;
use core::time::Duration;

use crate::rpc::flow::budget::{ALL_OF_IT, Allowance, Budget};
use crate::rpc::flow::shares::{CallLimits, Class, Lack};
use crate::rpc::send::calls::{Calls, Open, Progress};
use crate::rpc::send::overload::Overload;
use crate::rpc::send::wait_queue::{WaitQueue, Waiter};
use crate::rpc::send::waiting_call::{WAITING_OVERHEAD, WaitingCall};
use crate::rpc::stream::Streams;
use crate::rpc::types::config::{
    Config, DETACHED_CALLS_MAX, GOSSIP_OUT_LEN_MAX, WAITING_ALLOWANCE,
};
use crate::rpc::types::errors::RequestError;
use crate::rpc::types::ids::{CallId, StreamRef};
use crate::rpc::types::request::Request;
use crate::rpc::types::sizes::LEVELS;
use crate::rpc::types::trash::Trash;
use crate::time::{Instant, Now};

/// Queues of one level, which take turns: calls that are patient or not, that stream or not, with a
/// charged request or not. So no call waits behind one that needs something else of the peer.
const QUEUES_OF_LEVEL: usize = 8;

/// What one caller has in the queues.
#[derive(Debug, Default)]
struct Usage {
    calls: usize,
    len: usize,
}

/// The calls of one class.
#[derive(Debug, Default)]
struct Queue {
    waiters: WaitQueue,
    /// What the call lacks whose turn it is.
    lack: Option<Lack>,
    /// Since when nothing is certain to make room for it.
    stalled_since: Option<Instant>,
    overload: Overload,
}

/// What waits.
#[derive(Debug)]
pub(crate) struct Room {
    /// Calls and bytes that may wait, and for how long they may be stalled.
    calls_max: usize,
    len_max: usize,
    stall_max: Duration,
    /// What the calls of handlers may hold: remote callers decide how many they are.
    nested: Allowance,
    /// What the calls may hold for which nobody waits.
    detached: Arc<Budget>,
    /// By level, up to the deepest that has any.
    queues: Vec<Queue>,
    /// Which queue of each level is next.
    turns: [u8; LEVELS],
    /// Calls that wait, and their bytes.
    count: usize,
    len: usize,
    /// The same for each caller that has any.
    usage: BTreeMap<u64, Usage>,
    /// Whether the user has freed room since the last transmit. Waiting calls begin only then,
    /// because the user may be about to drop them too (§5.12.2).
    pub(crate) is_freed: bool,
    gossip: VecDeque<Vec<u8>>,
    gossip_len: usize,
}

impl Room {
    pub(crate) fn new(config: &Config, node: Option<&Arc<Budget>>) -> Self {
        Self {
            calls_max: config.waiting_calls_max,
            len_max: config.waiting_len_max,
            stall_max: config.room_wait_max,
            nested: Allowance::new(WAITING_ALLOWANCE, node),
            detached: Budget::within(WAITING_ALLOWANCE, None),
            queues: Vec::new(),
            turns: [0; LEVELS],
            count: 0,
            len: 0,
            usage: BTreeMap::new(),
            is_freed: false,
            gossip: VecDeque::new(),
            gossip_len: 0,
        }
    }

    /// Bytes that wait.
    pub(crate) fn len(&self) -> usize {
        self.len + self.gossip_len
    }

    /// Whether any call waits.
    pub(crate) fn has_calls(&self) -> bool {
        self.count > 0
    }

    /// Whether a call of this class waits. It goes before those that are made now.
    pub(crate) fn has_calls_of(&self, class: Class) -> bool {
        self.queues.get(index_of(class)).is_some_and(|queue| !queue.waiters.is_empty())
    }

    /// Levels in which calls may wait.
    pub(crate) fn levels(&self) -> usize {
        self.queues.len() / QUEUES_OF_LEVEL
    }

    /// What the calls of this class wait for; `None` before the peer's hello.
    pub(crate) fn lack_of(&self, class: Class) -> Option<Lack> {
        self.queues.get(index_of(class))?.lack
    }

    /// Whether a call waits for the peer's request budget.
    pub(crate) fn lacks_budget(&self) -> bool {
        self.queues.iter().any(|queue| queue.lack == Some(Lack::Budget))
    }

    /// Whether a call of so many bytes may wait. No caller may have more in the queues than is
    /// left for all others.
    fn takes(&self, caller: u64, len: usize) -> bool {
        let calls_left = self.calls_max.saturating_sub(self.count);
        let len_left = self.len_max.saturating_sub(self.len());
        let is_within = |own: &Usage| own.calls < calls_left && own.len + len <= len_left;
        calls_left > 0 && len <= len_left && self.usage.get(&caller).is_none_or(is_within)
    }

    /// Opens a call that waits until there is room for it.
    pub(crate) fn keep_call(
        &mut self,
        now: Now,
        class: Class,
        request: Request<'_>,
        calls: &mut Calls,
        trash: &mut Trash,
    ) -> Result<CallId, RequestError> {
        let waiting = WaitingCall::new(now, request);
        if !self.takes(waiting.caller, waiting.len()) {
            waiting.discard(trash);
            return Err(RequestError::Full);
        }
        let call = self.open(class, Box::new(waiting), calls);
        self.enqueue(now.mono, call, calls);
        Ok(call)
    }

    /// Opens a call that waits, whatever the limits. It has yet to be put into its queue.
    pub(crate) fn open(
        &mut self,
        class: Class,
        waiting: Box<WaitingCall>,
        calls: &mut Calls,
    ) -> CallId {
        let len = waiting.len();
        self.count += 1;
        self.len += len;
        let own = self.usage.entry(waiting.caller).or_default();
        own.calls += 1;
        own.len += len;
        let has_deadline = waiting.deadline.is_some();
        calls.open(Open { has_deadline, class, progress: Progress::Waiting(waiting) })
    }

    /// Puts opened calls into their queues, in this order and before all that wait there.
    pub(crate) fn put_first(
        &mut self,
        now: Instant,
        first: impl Iterator<Item = CallId>,
        calls: &Calls,
    ) {
        let queues = mem::take(&mut self.queues);
        let later = queues.iter().flat_map(|queue| queue.waiters.iter()).map(|waiter| waiter.call);
        first.chain(later).for_each(|call| self.enqueue(now, call, calls));
    }

    /// Puts a call at the end of its queue, if it waits.
    fn enqueue(&mut self, now: Instant, call: CallId, calls: &Calls) {
        let Some(&Open { class, progress: Progress::Waiting(ref waiting), .. }) = calls.get(call)
        else {
            return;
        };
        let WaitingCall { caller, since, .. } = **waiting;
        if self.levels() <= class.level() {
            self.queues.resize_with((class.level() + 1) * QUEUES_OF_LEVEL, Queue::default);
        }
        let Queue { waiters, overload, .. } = &mut self.queues[index_of(class)];
        waiters.push(Waiter { call, caller, since });
        if waiters.len() > 2 * self.count + 64 {
            // An application that calls and gives up, over and over, must not fill memory.
            waiters.sweep(|call| calls.is_waiting(call));
        }
        if let Some(timeout) = waiting.timeout() {
            overload.watch(now, call, since, timeout);
            overload.sweep(self.count, |call| calls.is_waiting(call));
        }
    }

    /// Charges a waiting call of a handler. Returns whether the node has memory for it.
    pub(crate) fn charge_nested(&self, waiting: &mut WaitingCall) -> bool {
        waiting.charge = self.nested.draw(waiting.len());
        waiting.charge.is_some()
    }

    /// Charges a call for which nobody waits. Returns whether it may go on waiting.
    pub(crate) fn charge_detached(&self, waiting: &mut WaitingCall) -> bool {
        let least = WAITING_ALLOWANCE / DETACHED_CALLS_MAX;
        waiting.charge = None;
        waiting.charge = self.detached.draw(waiting.len().max(least), ALL_OF_IT);
        waiting.charge.is_some()
    }

    /// Keeps gossip until the peer's hello is in. Returns whether there is room for it.
    pub(crate) fn keep_gossip(&mut self, payload: &[u8]) -> bool {
        let len = payload.len() + WAITING_OVERHEAD;
        let has_room = self.gossip_len + len <= GOSSIP_OUT_LEN_MAX;
        if has_room {
            self.gossip_len += len;
            self.gossip.push_back(payload.to_vec());
        }
        has_room
    }

    /// Takes out the gossip that waits for the peer's hello.
    pub(crate) fn take_gossip(&mut self) -> VecDeque<Vec<u8>> {
        self.gossip_len = 0;
        mem::take(&mut self.gossip)
    }

    /// Takes out the call of this level that begins next, if one has room now: its number on the
    /// wire, and what it sends. The queues of a level take turns, and so do the callers of a queue.
    pub(crate) fn next(
        &mut self,
        level: usize,
        now: Instant,
        limits: CallLimits,
        calls: &mut Calls,
        streams: &mut Streams,
    ) -> Option<(CallId, u32, Box<WaitingCall>)> {
        for _ in 0..QUEUES_OF_LEVEL {
            let nth = usize::from(self.turns[level]) % QUEUES_OF_LEVEL;
            self.turns[level] = u8::try_from(nth + 1).expect("there are few");
            let queue = self.queues.get_mut(level * QUEUES_OF_LEVEL + nth)?;
            let stalled_since = queue.stalled_since.take();
            queue.lack = None;
            let Some((waiter, _)) = queue.waiters.next(|call| calls.is_waiting(call)) else {
                queue.overload = Overload::default();
                continue;
            };
            let class = calls.get(waiter.call)?.class;
            // A stream begins with what it is promised (§5.12.5).
            queue.lack = calls.shares.lack(limits, class).or_else(|| {
                (!streams.reserve(StreamRef::Call(waiter.call))).then_some(Lack::OwnReserve)
            });
            if let Some(lack) = queue.lack {
                let may_stall = calls.shares.may_stall(limits, class, lack);
                queue.stalled_since = may_stall.then(|| stalled_since.unwrap_or(now));
                continue;
            }
            queue.waiters.begin(waiter);
            queue.overload.handle_begun();
            let (number, waited) = calls.begin(now, waiter.call, limits)?;
            self.leave(&waited);
            return Some((waiter.call, number, waited));
        }
        None
    }

    /// When a call has been stalled for as long as it may, or is refused early (§5.12.2, §5.12.12).
    pub(crate) fn next_at(&self) -> Option<Instant> {
        let timers = |queue: &Queue| [queue.ends_at(self.stall_max), queue.overload.next_at()];
        self.queues.iter().flat_map(timers).flatten().min()
    }

    /// An open call runs out of time. If it has waited long, that counts against its queue.
    pub(crate) fn handle_miss(&mut self, now: Instant, call: CallId, calls: &mut Calls) {
        let Some(open) = calls.get(call) else { return };
        let (Some(timeout), Some(Queue { waiters, overload, .. })) =
            (open.timeout_if_late(now), self.queues.get_mut(index_of(open.class)))
        else {
            return;
        };
        if overload.handle_miss(timeout, calls.begun_count()) {
            for Waiter { call, since, .. } in waiters.iter() {
                if let Some(timeout) = calls.waiting_mut(call).and_then(|it| it.timeout()) {
                    overload.watch(now, call, since, timeout);
                }
            }
        }
    }

    /// Returns a call that has waited for as long as an overloaded queue lets it, with what it
    /// lacks.
    pub(crate) fn pop_refused(&mut self, now: Instant, calls: &Calls) -> Option<(CallId, Lack)> {
        self.queues.iter_mut().find_map(|queue| {
            let mut due = core::iter::from_fn(|| queue.overload.pop_due(now));
            Some((due.find(|&call| calls.is_waiting(call))?, queue.lack.unwrap_or(Lack::Slot)))
        })
    }

    /// Takes a call out of its queue that has been stalled for as long as it may, with what it
    /// lacks. The deepest goes first, since its failure ends the calls around it.
    pub(crate) fn pop_stalled(&mut self, now: Instant, calls: &Calls) -> Option<(CallId, Lack)> {
        self.queues.iter_mut().rev().find_map(|queue| {
            queue.waiters.next(|call| calls.is_waiting(call))?;
            queue.ends_at(self.stall_max).filter(|&at| at <= now)?;
            Some((queue.waiters.pop_oldest()?.call, queue.lack?))
        })
    }

    /// Takes any call out of its queue; with `keeps_streams`, any unary one.
    pub(crate) fn pop(&mut self, calls: &Calls, keeps_streams: bool) -> Option<CallId> {
        // The queues of streams have the odd numbers.
        self.queues.iter_mut().step_by(1 + usize::from(keeps_streams)).find_map(|queue| {
            queue.waiters.next(|call| calls.is_waiting(call))?;
            Some(queue.waiters.pop_oldest()?.call)
        })
    }

    /// A call that waited is over, or begins.
    pub(crate) fn leave(&mut self, waiting: &WaitingCall) {
        let len = waiting.len();
        (self.count, self.len) = (self.count - 1, self.len - len);
        if let Some(own) = self.usage.get_mut(&waiting.caller) {
            (own.calls, own.len) = (own.calls - 1, own.len - len);
            if own.calls == 0 {
                self.usage.remove(&waiting.caller);
            }
        }
        if self.count == 0 {
            self.queues.clear();
        }
    }

    /// Entries of the queues, those that are over too.
    #[cfg(test)]
    pub(crate) fn queued(&self) -> usize {
        self.queues.iter().map(|queue| queue.waiters.len()).sum()
    }
}

impl Queue {
    /// When its oldest call is refused. That call may be over: then this is too early, and nothing
    /// happens at that time.
    fn ends_at(&self, stall_max: Duration) -> Option<Instant> {
        Some(self.stalled_since?.max(self.waiters.oldest_since()?) + stall_max)
    }
}

fn index_of(class: Class) -> usize {
    class.level() * QUEUES_OF_LEVEL
        + 4 * usize::from(class.is_patient)
        + 2 * usize::from(class.is_charged())
        + usize::from(class.is_streaming)
}
