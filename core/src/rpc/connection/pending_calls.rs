//! [`PendingCalls`]: queues outbound calls until there is capacity, picks the next one, and detects
//! stalled ones (`docs/protocol.md` §5.12.2). It also holds gossip until the peer's hello (§5.1.1).
//!
//! A call's *depth* is the number of handlers that it is nested in.
//!
//! A call's *class* is the set of properties that decide which capacity it needs. A *group* is the
//! calls of one isolated service (§5.12.13), or the background calls (§5.16.4), or the calls that
//! are both. Each group has its own set of queues, with `QUEUES_OF_LEVEL` queues for each depth.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::mem;
use core::time::Duration;

use crate::rpc::flow::budget::{ALL_OF_IT, Allowance, Budget};
use crate::rpc::flow::depth_quotas::{BlockedBy, CallLimits, Class, Group};
use crate::rpc::send::calls::{Calls, Open, Progress};
use crate::rpc::send::overload::{Outcome, Overload, Treatment, Wait};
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

/// The number of queues of waiting calls per depth: one for each combination of long or short
/// timeout, streaming or unary, and large or small request. They are served round-robin, so no call
/// waits behind one that needs another resource.
const QUEUES_OF_LEVEL: usize = 8;

/// The number of queues in one set. Each [`Group`] has its own set, and all other calls share
/// one.
const QUEUES_OF_SET: usize = QUEUES_OF_LEVEL * LEVELS;

/// The number and the bytes of one caller's waiting calls.
#[derive(Debug, Default)]
struct Usage {
    calls: usize,
    len: usize,
}

/// The waiting calls that are nested in equally many handlers and need the same resources.
#[derive(Debug, Default)]
struct Queue {
    waiters: WaitQueue,
    /// The resource that blocks this queue's next call.
    blocked_by: Option<BlockedBy>,
    /// The resource that has blocked the queue most recently.
    last_blocked_by: Option<BlockedBy>,
    /// The time since which the next call has been blocked on capacity that may never be freed.
    stalled_since: Option<Instant>,
}

/// A call that has left its queue because there is capacity for it.
pub(crate) enum Dequeued {
    /// The call has a slot. It has its id on the wire and its request.
    Begun(CallId, u32, Box<WaitingCall>),
    /// The call can no longer finish in time, and must be failed. `BlockedBy` names the resource
    /// that its queue waited for.
    TooLate(CallId, BlockedBy),
}

/// Calls queued until the peer has capacity, and gossip queued until its hello.
#[derive(Debug)]
pub(crate) struct PendingCalls {
    /// The limit on the number of waiting calls. `len_max` limits their bytes, and `stall_max`
    /// their wait for capacity that may never be freed.
    calls_max: usize,
    len_max: usize,
    stall_max: Duration,
    /// The memory budget for waiting calls made by handlers. They need one because remote callers
    /// decide how many there are.
    nested: Allowance,
    /// The memory budget for waiting calls that no task awaits.
    detached: Arc<Budget>,
    /// The queues of waiting calls: `QUEUES_OF_LEVEL` for each depth, up to the deepest in use.
    /// Such a set follows for each of `groups`.
    queues: Vec<Queue>,
    groups: Vec<Group>,
    /// For each depth, the index of the queue to try next.
    turns: [usize; LEVELS],
    /// The number of waiting calls. `len` is their bytes.
    count: usize,
    len: usize,
    /// The number and the bytes of waiting calls, by caller id.
    usage: BTreeMap<u64, Usage>,
    overload: Overload,
    /// Whether a cancel or a release has freed capacity since the last transmit. Waiting calls
    /// begin only at the next transmit, because the user may be about to cancel them too (§5.12.2).
    pub(crate) is_freed: bool,
    gossip: VecDeque<Vec<u8>>,
    gossip_len: usize,
}

impl PendingCalls {
    pub(crate) fn new(config: &Config, node: Option<&Arc<Budget>>) -> Self {
        Self {
            calls_max: config.waiting_calls_max,
            len_max: config.waiting_len_max,
            stall_max: config.room_wait_max,
            nested: Allowance::new(WAITING_ALLOWANCE, node),
            detached: Budget::within(WAITING_ALLOWANCE, None),
            queues: Vec::new(),
            groups: Vec::new(),
            turns: [0; LEVELS],
            count: 0,
            len: 0,
            usage: BTreeMap::new(),
            overload: Overload::default(),
            is_freed: false,
            gossip: VecDeque::new(),
            gossip_len: 0,
        }
    }

    /// Returns the bytes of waiting calls and gossip.
    pub(crate) fn len(&self) -> usize {
        self.len + self.gossip_len
    }

    /// Returns whether any call is waiting.
    pub(crate) fn has_calls(&self) -> bool {
        self.count > 0
    }

    /// Returns whether any call may be waiting in the queue for `class`. New calls of that class
    /// must not overtake it.
    #[inline]
    pub(crate) fn has_calls_of(&self, class: Class) -> bool {
        self.has_calls()
            && self.queues.get(self.index_of(class)).is_some_and(|queue| !queue.waiters.is_empty())
    }

    /// Returns the number of depths that currently have queues of waiting calls.
    pub(crate) fn levels(&self) -> usize {
        (self.queues.len() / QUEUES_OF_LEVEL).min(LEVELS)
    }

    /// Returns the resource that blocks the queue for `class`; `None` if there is none, or before
    /// the peer's hello.
    pub(crate) fn blocked_by(&self, class: Class) -> Option<BlockedBy> {
        self.queues.get(self.index_of(class))?.blocked_by
    }

    /// Returns whether any queue of calls is blocked on the peer's memory budget for large
    /// requests.
    pub(crate) fn lacks_budget(&self) -> bool {
        self.queues.iter().any(|queue| queue.blocked_by == Some(BlockedBy::Budget))
    }

    /// Returns whether a call of `len` bytes from `caller` fits the queue limits. For fairness, a
    /// caller that already has waiting calls may not hold more than is still free.
    fn takes(&self, caller: u64, len: usize) -> bool {
        let calls_left = self.calls_max.saturating_sub(self.count);
        let len_left = self.len_max.saturating_sub(self.len());
        let is_within = |own: &Usage| own.calls < calls_left && own.len + len <= len_left;
        calls_left > 0 && len <= len_left && self.usage.get(&caller).is_none_or(is_within)
    }

    /// Opens a call and queues it until there is capacity. Fails with `Full` if it exceeds the
    /// queue limits.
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

        if !self.has_calls() {
            self.overload.handle_first_waiter(now.mono);
        }
        let call = self.open(class, Box::new(waiting), calls);
        self.enqueue(call, calls);
        Ok(call)
    }

    /// Opens a call in the waiting state and counts it, without checking the limits. The caller
    /// must still put it into its queue.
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

    /// Puts the opened calls `first` into their queues, in order and ahead of all calls that wait
    /// there.
    pub(crate) fn put_first(&mut self, first: impl Iterator<Item = CallId>, calls: &Calls) {
        // The old queues may still list a call that `overload` has deferred. Such a call is queued
        // here, and again when its deferral ends. That is harmless: the second entry is skipped
        // once the call has begun.
        let queues = mem::take(&mut self.queues);
        let later = queues.iter().flat_map(|queue| queue.waiters.iter()).map(|waiter| waiter.call);
        first.chain(later).for_each(|call| self.enqueue(call, calls));
    }

    /// Appends a call to the queue for its class, unless it is no longer waiting.
    fn enqueue(&mut self, call: CallId, calls: &Calls) {
        let Some(&Open { class, progress: Progress::Waiting(ref waiting), .. }) = calls.get(call)
        else {
            return;
        };
        let WaitingCall { caller, since, .. } = **waiting;

        // The first waiting call of a group adds a set of queues.
        let new_group = class.group().filter(|group| !self.groups.contains(group));
        self.groups.extend(new_group);
        let index = self.index_of(class);
        if self.queues.len() <= index {
            self.queues.resize_with((index + 1).next_multiple_of(QUEUES_OF_LEVEL), Queue::default);
        }

        let waiters = &mut self.queues[index].waiters;
        waiters.push(Waiter { call, caller, since });
        if waiters.len() > 2 * self.count + 64 {
            // Purge stale entries, so that repeated calling and cancelling cannot fill memory.
            waiters.sweep(|call| calls.is_waiting(call));
        }
    }

    /// Returns the index of the queue for `class`, which may not exist yet.
    fn index_of(&self, class: Class) -> usize {
        let set_of = |group| 1 + self.groups.iter().take_while(|known| **known != group).count();
        class.group().map_or(0, set_of) * QUEUES_OF_SET
            + class.level() * QUEUES_OF_LEVEL
            + 4 * usize::from(class.is_patient)
            + 2 * usize::from(class.is_charged())
            + usize::from(class.is_streaming)
    }

    /// Reserves memory for a waiting call that a handler made. Returns `false` if there is not
    /// enough.
    pub(crate) fn charge_nested(&self, waiting: &mut WaitingCall) -> bool {
        waiting.charge = self.nested.try_reserve(waiting.len());
        waiting.charge.is_some()
    }

    /// Reserves memory for a waiting call that no task awaits, in place of any earlier reservation.
    /// Returns `false` if the budget for such calls is full.
    pub(crate) fn charge_detached(&self, waiting: &mut WaitingCall) -> bool {
        let least = WAITING_ALLOWANCE / DETACHED_CALLS_MAX;
        waiting.charge = None;
        waiting.charge = self.detached.try_reserve(waiting.len().max(least), ALL_OF_IT);
        waiting.charge.is_some()
    }

    /// Queues gossip until the peer's hello arrives. Returns `false` if too much is queued.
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

    /// Dequeues the next call that is nested in `level` handlers and has capacity. The queues of
    /// a level are served round-robin, and so are the callers of a queue.
    pub(crate) fn next(
        &mut self,
        level: usize,
        now: Instant,
        limits: CallLimits,
        calls: &mut Calls,
        streams: &mut Streams,
    ) -> Option<Dequeued> {
        if !self.has_calls() {
            return None;
        }

        // The search ends when each queue of this level has had a turn without yielding a call.
        let queue_count = QUEUES_OF_LEVEL * (1 + self.groups.len());
        let mut queues_left = queue_count;
        while queues_left > 0 {
            queues_left -= 1;
            let nth = self.turns[level] % queue_count;
            self.turns[level] = nth + 1;
            let set = nth / QUEUES_OF_LEVEL;
            let kind = nth % QUEUES_OF_LEVEL;
            let index = set * QUEUES_OF_SET + level * QUEUES_OF_LEVEL + kind;
            let Some(queue) = self.queues.get_mut(index) else { continue };

            // The reason why the queue is blocked is worked out anew at each turn.
            let stalled_since = queue.stalled_since.take();
            queue.blocked_by = None;
            let Some((waiter, _)) = queue.waiters.next(|call| calls.is_waiting(call)) else {
                continue;
            };
            let class = calls.get(waiter.call)?.class;

            queue.blocked_by = calls.quotas.blocked_by(limits, class);
            // A stream also needs the memory for its initial receive window (§5.12.5).
            if queue.blocked_by.is_none() && !streams.reserve(StreamRef::Call(waiter.call)) {
                queue.blocked_by = Some(BlockedBy::OwnReserve);
            }
            if let Some(blocked_by) = queue.blocked_by {
                queue.last_blocked_by = Some(blocked_by);
                // A wait for capacity that may never be freed has a time limit, which runs from the
                // first turn that found it (§5.12.2).
                let may_stall = calls.quotas.may_stall(limits, class, blocked_by);
                queue.stalled_since = may_stall.then(|| stalled_since.unwrap_or(now));
                continue;
            }

            // Skip the overload check for the only waiting call. That call delays no other, and its
            // outcome says nothing about overload.
            let treatment = match self.count {
                1 => Treatment::Begin,
                _ => {
                    let wait = Wait::of(calls.get(waiter.call)?.waiting()?, class);
                    self.overload.judge(now, waiter.call, wait)
                }
            };
            match treatment {
                Treatment::Begin => {
                    queue.waiters.begin(waiter);
                    let (number, waited) = calls.begin(waiter.call, limits)?;
                    self.leave(&waited);
                    return Some(Dequeued::Begun(waiter.call, number, waited));
                }
                Treatment::Refuse => {
                    // The call has too little time left to finish (§5.12.12).
                    queue.waiters.skip(waiter);
                    let blocked_by = queue.last_blocked_by.unwrap_or(BlockedBy::Slot);
                    return Some(Dequeued::TooLate(waiter.call, blocked_by));
                }
                Treatment::PassOver => {
                    // The call lets later ones go first. The next call of this queue may fit, so
                    // every queue gets another turn.
                    queue.waiters.skip(waiter);
                    queues_left = queue_count;
                }
            }
        }
        None
    }

    /// Returns the earliest timer of the waiting calls. At that time, either a call may be refused
    /// because the capacity that it needs may never be freed (§5.12.2), or a call that `overload`
    /// has deferred returns to its queue (§5.12.12).
    pub(crate) fn next_at(&self) -> Option<Instant> {
        let stalls = self.queues.iter().filter_map(|queue| queue.ends_at(self.stall_max));
        stalls.chain(self.overload.next_at()).min()
    }

    /// Records how `call` is ending, if it is still in `calls`, to learn how much time calls need.
    #[inline(always)]
    pub(crate) fn handle_outcome(
        &mut self,
        now: Instant,
        call: CallId,
        outcome: Outcome,
        calls: &Calls,
    ) {
        if (self.has_calls() || self.overload.has_begun_calls())
            && let Some(open) = calls.get(call)
        {
            let wait = open.waiting().map(|waiting| Wait::of(waiting, open.class));
            self.overload.handle_outcome(now, call, wait, outcome);
        }
    }

    /// Removes the record of an ended call. One that fails locally or moves to another connection
    /// still has a record, because it has no [outcome](Self::handle_outcome).
    #[inline(always)]
    pub(crate) fn forget(&mut self, call: CallId) {
        if self.overload.has_begun_calls() {
            self.overload.forget(call);
        }
    }

    /// Puts the calls that `overload` has deferred back into their queues, if their deferral ends
    /// by `until`.
    pub(crate) fn requeue(&mut self, until: Instant, calls: &Calls) {
        while let Some(call) = self.overload.pop_passed_over(until) {
            self.enqueue(call, calls);
        }
    }

    /// Dequeues a call that has waited `stall_max` for capacity that may never be freed, and
    /// returns it with the resource that blocks it. The most deeply nested goes first, because its
    /// failure also ends the calls that it is nested in.
    pub(crate) fn pop_stalled(
        &mut self,
        now: Instant,
        calls: &Calls,
    ) -> Option<(CallId, BlockedBy)> {
        self.queues.iter_mut().rev().find_map(|queue| {
            // Skip the entries of calls that no longer wait, and the queues that have no other.
            queue.waiters.next(|call| calls.is_waiting(call))?;
            if queue.ends_at(self.stall_max)? > now {
                return None;
            }
            let oldest = queue.waiters.pop_oldest()?;
            Some((oldest.call, queue.blocked_by?))
        })
    }

    /// Dequeues any waiting call, so that a closing connection can fail or move it. Skips streaming
    /// calls if `keeps_streams`.
    pub(crate) fn pop(&mut self, calls: &Calls, keeps_streams: bool) -> Option<CallId> {
        self.requeue(Instant::FAR_FUTURE, calls);
        // Streaming calls have the queues with odd indexes.
        self.queues.iter_mut().step_by(1 + usize::from(keeps_streams)).find_map(|queue| {
            queue.waiters.next(|call| calls.is_waiting(call))?;
            Some(queue.waiters.pop_oldest()?.call)
        })
    }

    /// Subtracts a call that has begun or ended from the number and bytes of waiting calls, overall
    /// and for its caller.
    pub(crate) fn leave(&mut self, waiting: &WaitingCall) {
        let len = waiting.len();
        self.count -= 1;
        self.len -= len;
        if let Some(own) = self.usage.get_mut(&waiting.caller) {
            own.calls -= 1;
            own.len -= len;
            if own.calls == 0 {
                self.usage.remove(&waiting.caller);
            }
        }
        if self.count == 0 {
            self.queues.clear();
            self.groups.clear();
        }
    }

    /// Returns the number of entries in all queues, including those of calls that no longer wait.
    #[cfg(test)]
    pub(crate) fn queued(&self) -> usize {
        self.queues.iter().map(|queue| queue.waiters.len()).sum()
    }

    #[cfg(test)]
    pub(crate) fn overload(&self) -> &Overload {
        &self.overload
    }
}

impl Queue {
    /// Returns the time at which the oldest call is refused, if the queue waits for capacity that
    /// may never be freed. If that call has ended, the time is too early, and nothing happens then.
    fn ends_at(&self, stall_max: Duration) -> Option<Instant> {
        Some(self.stalled_since?.max(self.waiters.oldest_since()?) + stall_max)
    }
}
