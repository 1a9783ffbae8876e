//! [`Overload`]: decides which waiting calls can no longer finish in time (`docs/protocol.md`
//! §5.12.12).
//!
//! If calls arrive faster than the peer answers, the queue grows until every call begins too late.
//! Leaving out those calls keeps the peer busy with calls that can still succeed. A long wait alone
//! is no reason to leave a call out: a batch keeps its queue long for as long as it runs.
//!
//! An *outer timeout* is one that the caller's code puts around a call, and that the request does
//! not state. It is estimated from the age at which a method's calls are cancelled.

use alloc::collections::{BTreeMap, BinaryHeap};
use core::cmp::Reverse;
use core::time::Duration;

use super::waiting_call::WaitingCall;
use crate::id::{fnv1a, fnv1a_from};
use crate::rpc::flow::depth_quotas::Class;
use crate::rpc::types::ids::CallId;
use crate::rpc::types::priority::Priority;
use crate::time::Instant;

/// The expected duration of a call is ignored until the call has waited for its timeout divided by
/// this number. So some calls begin even after very slow answers, and reveal when the peer is fast
/// again.
const WAIT_DIVISOR: u32 = 10;

/// The number of answers in the moving average of the time that a method's calls need.
const AVERAGED_ANSWERS: u32 = 16;

/// The weight of a missed deadline, in answers, if the call's wait had left it little time. Such
/// misses outweigh the answers, and so lead to refusals, once they exceed about one call in nine.
const TIGHT_MISS_WEIGHT: u32 = 8;

/// The upper limit of `Streak::surplus`. This many answers in a row end any streak of failures.
const SURPLUS_MAX: u32 = 1_024;

/// How long the measurements are kept after the expected end of the last call that had to wait. An
/// empty queue does not show that the overload is over: refusals can empty it, and callers then
/// refill it at once.
const REMEMBERED_FOR: Duration = Duration::from_secs(1);

/// Decides which waiting calls can no longer finish in time. For that, it measures per method how
/// long calls take after their wait.
#[derive(Debug, Default)]
pub(crate) struct Overload {
    methods: BTreeMap<MethodKey, Method>,
    /// The open calls that have left the queue and begun.
    begun: BTreeMap<CallId, CallTimes>,
    /// The calls that were [passed over](Treatment::PassOver), by the time at which they return to
    /// their queue. Some may have ended since.
    passed_over: BinaryHeap<Reverse<(Instant, CallId)>>,
    /// The time until which the outcomes are remembered if no call waits.
    remembered_until: Instant,
}

/// The calls that are measured together: those of one method and priority. Background calls take
/// far longer than others of their method, so they say nothing about those (§5.16.5).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct MethodKey {
    /// The hash of the names of the service and the method.
    hash: u64,
    priority: Priority,
}

/// The properties of a waiting call that decide whether it can still finish in time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Wait {
    method: MethodKey,
    pub(crate) since: Instant,
    pub(crate) timeout: Option<Duration>,
    is_streaming: bool,
    /// Whether the call is for a service that limits how many of its handlers run at once.
    is_limited: bool,
    /// The round trip to the caller, if the call waits at its server.
    round_trip: Option<Duration>,
}

/// The times of one call that had to wait.
#[derive(Clone, Copy, Debug)]
struct CallTimes {
    method: MethodKey,
    made_at: Instant,
    /// The end of the call's wait.
    begun_at: Instant,
}

/// The recent outcomes of one method's calls.
#[derive(Debug, Default)]
struct Method {
    /// The time that a call is expected to need after its wait; `None` before the first outcome.
    needs: Option<Duration>,
    /// The shortest time that an answer has taken after its call's wait.
    quickest: Option<Duration>,
    /// Whether calls have missed their deadlines because they had to wait. If so, a call must have
    /// the time `needs` left in order to begin. Otherwise `quickest` is enough.
    has_missed: bool,
    misses: Streak,
    /// The streak of calls that were cancelled at about `cancel_age`.
    cancels: Streak,
    cancel_age: Duration,
    /// The age at which callers usually cancel these calls, if there is one. It reveals an *outer
    /// timeout*: one that the caller's code applies to the call, but the request does not state.
    outer_timeout: Option<Duration>,
}

/// A period in which failures of one kind have outweighed the answers.
#[derive(Debug, Default)]
struct Streak {
    began_at: Option<Instant>,
    /// The weights of the failures, less one for each answer. The streak ends at zero.
    surplus: u32,
}

/// The way in which a call ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Answered,
    DeadlineMissed,
    Cancelled,
}

/// The treatment of the next waiting call, now that there is capacity for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Treatment {
    Begin,
    /// The call would miss its deadline, so it fails now.
    Refuse,
    /// The call is deferred and later calls go first, because its caller will probably cancel it
    /// before the answer arrives. If the caller does not, the call returns to its queue.
    PassOver,
}

impl Overload {
    /// Forgets all outcomes if no call has waited for a while. Call it when a call is about to wait
    /// and no other does.
    pub(crate) fn handle_first_waiter(&mut self, now: Instant) {
        if now > self.remembered_until {
            *self = Self::default();
        }
    }

    /// Returns whether a call that had to wait is in progress.
    #[inline(always)]
    pub(crate) fn has_begun_calls(&self) -> bool {
        !self.begun.is_empty()
    }

    /// Decides whether `call`, which has waited until `now`, can still finish in time. The caller
    /// must take the call out of its queue in any case.
    pub(crate) fn judge(&mut self, now: Instant, call: CallId, waiting: Wait) -> Treatment {
        let times = CallTimes::of(waiting, now);
        let waited = now.since(waiting.since);
        let method = self.methods.entry(times.method).or_default();

        // Keep the measurements until this call is expected to have ended, and a little longer.
        let ends_at = now + method.needs.unwrap_or(waited);
        self.remembered_until = self.remembered_until.max(ends_at + REMEMBERED_FOR);
        // Discard the estimated outer timeout if this call has clearly outlived it.
        method.handle_age(waited);

        if waiting.timeout.is_some_and(|timeout| waiting.is_too_late(method, waited, timeout)) {
            return Treatment::Refuse;
        }

        // An outer timeout is only an estimate, so a call that would miss it is deferred and not
        // refused. The call returns to its queue if it outlives the estimate. Never defer a stream.
        // It has already reserved memory for its receive window, and would keep that memory from
        // the streams behind it.
        if !waiting.is_streaming
            && let Some(timeout) = method.outer_timeout
            && waiting.is_too_late(method, waited, timeout)
        {
            self.passed_over.push(Reverse((waiting.since + clearly_after(timeout), call)));
            return Treatment::PassOver;
        }

        self.begun.insert(call, times);
        Treatment::Begin
    }

    /// Records the `outcome` of `call`, unless it never waited. `waiting` describes it if it has
    /// not begun.
    pub(crate) fn handle_outcome(
        &mut self,
        now: Instant,
        call: CallId,
        waiting: Option<Wait>,
        outcome: Outcome,
    ) {
        // A call that ends in its queue counts as having begun now, with no time after its wait.
        let begun = self.begun.remove(&call);
        let unbegun = waiting.map(|waiting| CallTimes::of(waiting, now));
        let Some(times) = unbegun.or(begun) else { return };

        let age = now.since(times.made_at);
        let after_wait = now.since(times.begun_at);
        let method = self.methods.entry(times.method).or_default();
        match outcome {
            Outcome::Answered => method.handle_answer(age, after_wait),
            Outcome::DeadlineMissed => method.handle_miss(now, age, after_wait),
            Outcome::Cancelled => {
                method.count_cancel(now, age);
                // A cancel at the age of the caller's own timeout means that time ran out.
                if method.outer_timeout.is_some_and(|timeout| is_about(age, timeout)) {
                    method.handle_miss(now, age, after_wait);
                }
            }
        }
    }

    /// Removes the record of an ended call, without learning from it.
    pub(crate) fn forget(&mut self, call: CallId) {
        self.begun.remove(&call);
    }

    /// Returns the time at which the next call that was passed over returns to its queue.
    pub(crate) fn next_at(&self) -> Option<Instant> {
        self.passed_over.peek().map(|&Reverse((at, _))| at)
    }

    /// Removes and returns the next deferred call that is due to return to its queue by `until`.
    /// The call may have ended.
    pub(crate) fn pop_passed_over(&mut self, until: Instant) -> Option<CallId> {
        self.next_at().filter(|&at| at <= until)?;
        let Reverse((_, call)) = self.passed_over.pop()?;
        if self.passed_over.is_empty() {
            self.passed_over.shrink_to_fit();
        }
        Some(call)
    }

    /// Returns the number of calls for which memory is allocated.
    #[cfg(test)]
    pub(crate) fn allocated(&self) -> usize {
        self.begun.len() + self.passed_over.capacity()
    }
}

impl Wait {
    pub(crate) fn of(call: &WaitingCall, class: Class) -> Self {
        let hash = fnv1a_from(fnv1a(call.service.as_bytes()), call.method.as_bytes());
        Self {
            method: MethodKey { hash, priority: class.priority },
            since: call.since,
            timeout: call.timeout(),
            is_streaming: call.shape.is_streaming(),
            is_limited: class.isolated.is_some(),
            round_trip: None,
        }
    }

    pub(crate) fn at_server(
        method: &str,
        priority: Priority,
        since: Instant,
        timeout: Option<Duration>,
        round_trip: Duration,
    ) -> Self {
        let method = MethodKey { hash: fnv1a(method.as_bytes()), priority };
        Self {
            method,
            since,
            timeout,
            is_streaming: false,
            is_limited: true,
            round_trip: Some(round_trip),
        }
    }

    /// Returns the part of `timeout` that is available for waiting and handling. At the caller,
    /// that is all of it. A server subtracts the round trip and a margin of one sixteenth, because
    /// it cannot observe whether its answers reach the caller in time.
    pub(crate) fn usable(self, timeout: Duration) -> Duration {
        match self.round_trip {
            Some(round_trip) => (timeout - timeout / 16).saturating_sub(round_trip),
            None => timeout,
        }
    }

    /// Returns whether this call of `method`, which has `waited`, can no longer finish within
    /// `timeout`.
    fn is_too_late(self, method: &Method, waited: Duration, timeout: Duration) -> bool {
        // A call to a limited service may wait for only half of its time (§5.12.13).
        if self.is_limited && waited >= limited_wait_max(timeout) {
            return true;
        }
        method.is_too_late(waited, self.usable(timeout))
    }
}

impl CallTimes {
    fn of(waiting: Wait, begun_at: Instant) -> Self {
        Self { method: waiting.method, made_at: waiting.since, begun_at }
    }
}

impl Method {
    /// Returns whether a call that has `waited` has too little of its `timeout` left.
    fn is_too_late(&self, waited: Duration, timeout: Duration) -> bool {
        let needs = if self.has_missed { self.needs } else { self.quickest };
        waited > timeout / WAIT_DIVISOR && Some(timeout.saturating_sub(waited)) < needs
    }

    /// Records an answered call. `age` is the time since the call was made, and `took` is the time
    /// since it left the queue.
    fn handle_answer(&mut self, age: Duration, took: Duration) {
        self.quickest = Some(self.quickest.map_or(took, |quickest| quickest.min(took)));
        let sample = with_margin(took);
        let needs = self.needs.unwrap_or(sample);
        self.needs = Some(needs - needs / AVERAGED_ANSWERS + sample / AVERAGED_ANSWERS);
        self.handle_age(age);
        self.misses.handle_answer();
        self.cancels.handle_answer();
    }

    /// Records a call that ran out of time (a miss). `age` is the time since the call was made, and
    /// `had` is the time since it left the queue.
    ///
    /// Single misses prove nothing, because a call may hang or a peer may pause. So `needs` rises
    /// only after misses have outweighed answers for some time. That time is `had` if the wait left
    /// the call little time. Otherwise it is `age`, a whole timeout, which shows that calls have
    /// become slower.
    fn handle_miss(&mut self, now: Instant, age: Duration, had: Duration) {
        if self.has_missed && had.is_zero() {
            // The call never began, so it says nothing about the time that calls need.
            return;
        }
        let was_tight = self.needs.is_none_or(|needs| had <= needs + needs / 4);
        let (weight, lasting) = if was_tight { (TIGHT_MISS_WEIGHT, had) } else { (1, age) };
        if self.misses.add(now, weight) > lasting {
            self.has_missed = true;
            self.needs = self.needs.max(Some(had + had / 2));
        }
    }

    /// Forgets `outer_timeout` if a call has reached a clearly greater `age` without being
    /// cancelled, which shows that the estimate is wrong.
    fn handle_age(&mut self, age: Duration) {
        self.outer_timeout.take_if(|timeout| age >= clearly_after(*timeout));
    }

    /// Counts a call that was cancelled at `age`. Sets `outer_timeout` to `age` once cancels at
    /// about that age have outnumbered the answers for longer than `age / 4`. So a caller that
    /// cancels a whole batch at one moment is not mistaken for a timeout.
    fn count_cancel(&mut self, now: Instant, age: Duration) {
        if !is_about(age, self.cancel_age) {
            // Ignore the cancel of a younger call while the streak of cancels is recent. That
            // cancel probably has another cause than the timeout.
            let is_recent = self.cancels.length(now).is_some_and(|length| length < self.cancel_age);
            if age < self.cancel_age && is_recent {
                return;
            }
            self.cancels = Streak::default();
            self.cancel_age = age;
        }
        if self.cancels.add(now, 1) > age / 4 {
            self.outer_timeout = Some(age);
        }
    }
}

impl Streak {
    /// Adds a failure of this `weight`, and returns for how long the streak has lasted.
    fn add(&mut self, now: Instant, weight: u32) -> Duration {
        if self.surplus == 0 {
            self.began_at = Some(now);
        }
        self.surplus = (self.surplus + weight).min(SURPLUS_MAX);
        self.length(now).unwrap_or_default()
    }

    fn handle_answer(&mut self) {
        self.surplus = self.surplus.saturating_sub(1);
    }

    /// Returns for how long the streak has lasted, or `None` if it has ended.
    fn length(&self, now: Instant) -> Option<Duration> {
        if self.surplus == 0 {
            return None;
        }
        self.began_at.map(|at| now.since(at))
    }
}

/// Returns how much of its timeout `time` a call may spend waiting for a service that limits its
/// concurrent handlers. The rest is for the handler, for the caller's own work afterwards, or for
/// an attempt at another member.
pub(crate) fn limited_wait_max(time: Duration) -> Duration {
    time / 2
}

/// Returns `time` plus an eighth, which allows for jitter.
fn with_margin(time: Duration) -> Duration {
    time + time / 8
}

/// Returns the age from which a call has clearly outlived `timeout`.
pub(crate) fn clearly_after(timeout: Duration) -> Duration {
    with_margin(timeout) + Duration::from_millis(1)
}

fn is_about(one: Duration, other: Duration) -> bool {
    one.max(other) < clearly_after(one.min(other))
}
