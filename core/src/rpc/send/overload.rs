//! [`Overload`]: decides which waiting calls can no longer finish in time (`docs/protocol.md`
//! §5.12.12).
//!
//! If calls arrive faster than the peer answers, the queue grows until every call begins too late.
//! Leaving out those calls keeps the peer busy with calls that can still succeed. A long wait alone
//! is no reason to leave a call out: a batch keeps its queue long for as long as it runs.

use alloc::collections::{BTreeMap, BinaryHeap};
use core::cmp::Reverse;
use core::time::Duration;

use super::waiting_call::WaitingCall;
use crate::id::{fnv1a, fnv1a_from};
use crate::rpc::flow::depth_quotas::Class;
use crate::rpc::types::ids::CallId;
use crate::time::Instant;

/// A call may always wait for its timeout divided by this number. So some calls begin however long
/// answers have taken, and show when they are quick again.
const WAIT_DIVISOR: u32 = 10;

/// The number of answers over which their duration is averaged.
const AVERAGED_ANSWERS: u32 = 16;

/// The number of answers that outweigh one miss of a call that had little time. So a method loses
/// at most about a ninth of its calls that way.
const TIGHT_MISS_WEIGHT: u32 = 8;

/// The most answers that are needed to end a streak of failures.
const SURPLUS_MAX: u32 = 1_024;

/// The time for which outcomes are remembered after the calls that had to wait should have
/// ended. Refusals can empty a queue whose callers fill it again at once.
const REMEMBERED_FOR: Duration = Duration::from_secs(1);

/// The durations of the calls that had to wait, by method.
#[derive(Debug, Default)]
pub(crate) struct Overload {
    methods: BTreeMap<MethodHash, Method>,
    /// The calls that have left the queue and begun, by their index in the table of calls. An entry
    /// of an ended call may remain until its index is used again.
    begun: BTreeMap<u32, (CallId, CallTimes)>,
    /// The calls that were [passed over](Verdict::PassOver), by the time at which they return to
    /// their queue. Some may have ended since.
    passed_over: BinaryHeap<Reverse<(Instant, CallId)>>,
    /// The time until which the outcomes are remembered if no call waits.
    remembered_until: Instant,
}

/// The hash of the names of a service and one of its methods.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct MethodHash(u64);

/// The properties of a waiting call by which it is judged.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Wait {
    method: MethodHash,
    pub(crate) since: Instant,
    pub(crate) timeout: Option<Duration>,
    is_streaming: bool,
    /// Whether the call is for a service that limits its handlers.
    is_limited: bool,
    /// The round trip to the caller, if the call waits at its server.
    round_trip: Option<Duration>,
}

/// The times of one call that had to wait.
#[derive(Clone, Copy, Debug)]
struct CallTimes {
    method: MethodHash,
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
    /// Whether calls have run out of time because of their wait. Until then, a call is left out
    /// only if it has less time than `quickest`.
    has_missed: bool,
    misses: Streak,
    /// The streak of calls that were cancelled at about `cancel_age`.
    cancels: Streak,
    cancel_age: Duration,
    /// The age at which callers cancel these calls. It reveals a timeout around the call, which the
    /// request does not state.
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
pub(crate) enum Verdict {
    Begin,
    /// The call would miss its deadline, so it fails now.
    Refuse,
    /// The call's caller would cancel it before its answer, so later calls go first. That is only a
    /// guess, and the call returns to its queue if it is not cancelled.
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
    pub(crate) fn judge(&mut self, now: Instant, call: CallId, waiting: Wait) -> Verdict {
        let (times, waited) = (CallTimes::of(waiting, now), now.since(waiting.since));
        let method = self.methods.entry(times.method).or_default();
        let ends_at = now + method.needs.unwrap_or(waited);
        self.remembered_until = self.remembered_until.max(ends_at + REMEMBERED_FOR);
        method.handle_age(waited);
        let is_too_late = |timeout| {
            waiting.is_limited && waited >= limited_wait_max(timeout)
                || method.is_too_late(waited, waiting.usable(timeout))
        };
        if waiting.timeout.is_some_and(is_too_late) {
            return Verdict::Refuse;
        }
        // A stream holds its memory by now, which a later one may need.
        let outer_timeout = method.outer_timeout.filter(|_| !waiting.is_streaming);
        if let Some(timeout) = outer_timeout.filter(|it| is_too_late(*it)) {
            self.passed_over.push(Reverse((waiting.since + clearly_after(timeout), call)));
            return Verdict::PassOver;
        }
        self.begun.insert(call.slot, (call, times));
        Verdict::Begin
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
        let begun = self.begun.remove(&call.slot).filter(|(begun, _)| *begun == call);
        let unbegun = waiting.map(|waiting| CallTimes::of(waiting, now));
        let Some(times) = unbegun.or(begun.map(|(_, times)| times)) else { return };
        let (age, after_wait) = (now.since(times.made_at), now.since(times.begun_at));
        let method = self.methods.entry(times.method).or_default();
        match outcome {
            Outcome::Answered => method.handle_answer(age, after_wait),
            Outcome::DeadlineMissed => method.handle_miss(now, age, after_wait),
            Outcome::Cancelled => {
                method.count_cancel(now, age);
                if method.outer_timeout.is_some_and(|timeout| is_about(age, timeout)) {
                    method.handle_miss(now, age, after_wait);
                }
            }
        }
    }

    /// Returns the time at which the next call that was passed over returns to its queue.
    pub(crate) fn next_at(&self) -> Option<Instant> {
        self.passed_over.peek().map(|&Reverse((at, _))| at)
    }

    /// Removes a call that was passed over and returns to its queue by `until`. The call may have
    /// ended.
    pub(crate) fn pop_passed_over(&mut self, until: Instant) -> Option<CallId> {
        self.next_at().filter(|&at| at <= until)?;
        self.passed_over.pop().map(|Reverse((_, call))| call)
    }
}

impl Wait {
    pub(crate) fn of(call: &WaitingCall, class: Class) -> Self {
        Self {
            method: MethodHash(fnv1a_from(fnv1a(call.service.as_bytes()), call.method.as_bytes())),
            since: call.since,
            timeout: call.timeout(),
            is_streaming: call.shape.is_streaming(),
            is_limited: class.isolated.is_some(),
            round_trip: None,
        }
    }

    pub(crate) fn at_server(
        method: &str,
        since: Instant,
        timeout: Option<Duration>,
        round_trip: Duration,
    ) -> Self {
        let method = MethodHash(fnv1a(method.as_bytes()));
        Self {
            method,
            since,
            timeout,
            is_streaming: false,
            is_limited: true,
            round_trip: Some(round_trip),
        }
    }

    /// Returns the part of `timeout` that the call can use. A server does not learn that an answer
    /// has arrived too late, so it keeps the round trip and a margin.
    pub(crate) fn usable(self, timeout: Duration) -> Duration {
        self.round_trip.map_or(timeout, |it| (timeout - timeout / 16).saturating_sub(it))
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

    /// Records an answer to a call that is `age` old, and that `took` this long after its wait.
    fn handle_answer(&mut self, age: Duration, took: Duration) {
        self.quickest = Some(self.quickest.map_or(took, |quickest| quickest.min(took)));
        let sample = with_margin(took);
        let needs = self.needs.unwrap_or(sample);
        self.needs = Some(needs - needs / AVERAGED_ANSWERS + sample / AVERAGED_ANSWERS);
        self.handle_age(age);
        self.misses.handle_answer();
        self.cancels.handle_answer();
    }

    /// Records a call that ran out of time at `age`, although it `had` this long after its wait.
    ///
    /// Some calls hang, and a peer may pause. So misses count only once they have outweighed the
    /// answers for a while: for one round of calls if their time was tight, and otherwise for a
    /// whole timeout, which shows that calls have become slower.
    fn handle_miss(&mut self, now: Instant, age: Duration, had: Duration) {
        if self.has_missed && had.is_zero() {
            // The call has never begun, perhaps because it was passed over.
            return;
        }
        let was_tight = self.needs.is_none_or(|needs| had <= needs + needs / 4);
        let (weight, lasting) = if was_tight { (TIGHT_MISS_WEIGHT, had) } else { (1, age) };
        if self.misses.add(now, weight) > lasting {
            self.has_missed = true;
            self.needs = self.needs.max(Some(had + had / 2));
        }
    }

    /// Records that a call has lived to be `age` old, which refutes a shorter outer timeout.
    fn handle_age(&mut self, age: Duration) {
        self.outer_timeout.take_if(|timeout| age >= clearly_after(*timeout));
    }

    /// Counts a call that was cancelled at `age`. That age is an outer timeout once such cancels
    /// have outnumbered the answers for a quarter of it. Dropping one batch takes no time.
    fn count_cancel(&mut self, now: Instant, age: Duration) {
        if !is_about(age, self.cancel_age) {
            // An earlier cancel for some other reason does not interrupt a recent streak.
            let is_recent = self.cancels.length(now).is_some_and(|it| it < self.cancel_age);
            if age < self.cancel_age && is_recent {
                return;
            }
            (self.cancels, self.cancel_age) = (Streak::default(), age);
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
        self.began_at.filter(|_| self.surplus > 0).map(|at| now.since(at))
    }
}

/// Returns how much of its `time` a call may wait for a limited service. The rest is for the
/// handler, for the caller's own work after it, or for an attempt at another member.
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
