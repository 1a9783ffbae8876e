//! [`Balancer`]: corrects a selector's choice by the recent calls of one method.
//!
//! A member whose handlers fail or hang is *ejected*: calls pass over it, except for a trial now
//! and then. A slow member is not. Its open calls add up, so it gives its turn to a less busy
//! member, but still gets enough calls to warm a cache or to answer a long poll.
//!
//! A member's *backlog* is the number of its open calls that no later call has overtaken. A
//! *health summary* says how well all candidates are doing, and is cached for a short time.

mod candidates;
mod lacking;

use std::time::Duration;

use chinwag_core::__driver::TopologyExt;
use chinwag_core::id::{Epoch, NodeId};
use chinwag_core::rpc::{Code, Status};
use chinwag_core::select::{Preference, Topology};
use chinwag_core::time::Instant;

use self::candidates::HealthSummary;
pub(crate) use self::candidates::{CandidateSets, Candidates};
pub(crate) use self::lacking::{
    CHECK_INTERVAL, Lacking, LackingMethod, Missing, RecordAge, Refusal,
};
use crate::base::id_map::IdMap;

/// The number of failed or unanswered calls that make a member sick. Envoy also counts five.
const BAD_CALLS: u32 = 5;

/// The time without a reply that is always allowed. A busy host can cause such a delay.
const REPLY_WAIT_MIN: Duration = Duration::from_millis(500);

/// Each reply lowers a member's longest time by one part in this number.
const LONGEST_DECAY: u32 = 128;

/// The bounds of the wait before an ejected member gets a trial call.
const TRIAL_WAIT_MIN: Duration = Duration::from_secs(1);
const TRIAL_WAIT_MAX: Duration = Duration::from_secs(16);

/// The most members with which one is compared, which bounds the cost in a large cluster.
const COMPARED_MAX: usize = 8;

/// A call that has begun.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TrackedCall {
    pub(crate) member: NodeId,
    /// The call's sequence number, or `None` if the call is *untimed*: its duration says nothing
    /// about the member.
    number: Option<u64>,
}

/// The recent balanced calls of one method, by member.
#[derive(Debug, Default)]
pub(crate) struct Balancer {
    members: IdMap<Record>,
    /// The record of a member that has not been called.
    blank: Record,
    /// The members that have been passed over for the first time, until the caller reports them.
    pub(crate) ejections: Vec<(NodeId, Symptom)>,
    /// The run of each member in which a check has found the method. Only uploads need it.
    pub(crate) confirmed: IdMap<Epoch>,
    /// The time that the latest reply of any member has taken.
    latest: Option<Duration>,
    /// The shortest time that any reply has taken.
    pub(crate) quickest: Option<Duration>,
    /// Whether the replies are of a type in which an error would not be recognised.
    may_hide_errors: bool,
    /// The number of calls of [`Balancer::limit_to_turn`].
    turns: u64,
}

/// The recent calls of one method to one member.
#[derive(Clone, Copy, Debug, Default)]
struct Record {
    /// The number of calls that have not ended, other than untimed ones.
    open: u32,
    /// The sequence number of the latest call.
    begun: u64,
    /// The highest sequence number of a call that has got a reply.
    answered: u64,
    /// The start of the latest call.
    begun_at: Instant,
    /// One bit for each of the last eight calls, set if it failed or was unanswered. The latest
    /// call has the lowest bit.
    failures: u8,
    /// Like `failures`, but a bit is set for an error of any kind, also of the application.
    errors: u8,
    /// Whether the last call was refused, as by a member without the service.
    has_refused: bool,
    /// The time that the latest reply has taken, or zero before the first.
    latest: Duration,
    /// The time that the slowest recent reply has taken, or zero before the first.
    longest: Duration,
    /// The start of the first call since the member last answered or was idle.
    awaited_since: Option<Instant>,
    /// The value of `Balancer::turns` at the member's last turn.
    turn: u64,
    /// The time since which every call has ended with [`Outcome::Failure`].
    failing_since: Option<Instant>,
    /// Whether the member's ejection has been logged and counted.
    is_reported: bool,
    /// The time from which the member is worth a call, however its last ones have ended.
    trial_at: Option<Instant>,
}

/// The way in which a call has ended, as far as it concerns the member's health.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Success,
    /// A reply of a type in which an error would not be recognised.
    OpaqueReply,
    /// An error of the application or of the request, which is no sickness.
    RequestError,
    Failure,
    /// The deadline has passed.
    Unanswered,
    /// The member does not take such calls: it lacks the method, is leaving, or is gone.
    Refusal,
    /// The caller stopped waiting, or never sent the call.
    Abandoned,
}

/// The reason why a member is ejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Symptom {
    /// Its last calls have failed.
    Failing,
    /// Its open calls get no reply, although its connection may work.
    Hanging,
}

impl TrackedCall {
    /// Returns this call as one that [`Balancer::begin_untimed`] has begun.
    pub(crate) fn untimed(self) -> Self {
        Self { number: None, ..self }
    }
}

impl Balancer {
    /// Forgets the members outside of `view`, the whole cluster, unless they have open calls.
    pub(crate) fn prune(&mut self, view: &Topology) {
        let is_member = |id| id == view.local() || view.load(id).is_some();
        self.members.retain(|id, record| record.open > 0 || is_member(*id));
        self.confirmed.retain(|id, _| is_member(*id));
    }

    /// Records the start of a call.
    #[inline]
    pub(crate) fn begin(&mut self, now: Instant, member: NodeId) -> TrackedCall {
        let record = self.current_record(now, member);

        // The wait counts from the first unanswered call, so further calls do not restart it.
        if record.open == 0 || record.awaited_since.is_none() {
            record.awaited_since = Some(now);
        }
        record.open += 1;
        record.begun += 1;
        record.begun_at = now;
        record.trial_at = Some(now + TRIAL_WAIT_MAX);
        TrackedCall { member, number: Some(record.begun) }
    }

    /// Records the start of an untimed call.
    pub(crate) fn begin_untimed(&mut self, now: Instant, member: NodeId) {
        // It may be a trial, but the next one must not wait for it.
        self.current_record(now, member).trial_at = Some(now + TRIAL_WAIT_MIN);
    }

    #[inline]
    fn current_record(&mut self, now: Instant, member: NodeId) -> &mut Record {
        let record = self.members.entry(member).or_default();

        // Failures say nothing about a member that has not been called for long.
        if record.is_outdated(now) {
            *record = Record { longest: record.longest, turn: record.turn, ..Record::default() };
        }
        record
    }

    /// Records the end of a call that `took` this long.
    pub(crate) fn end(
        &mut self,
        now: Instant,
        call: TrackedCall,
        took: Duration,
        outcome: Outcome,
    ) {
        use Outcome::{Abandoned, Failure, OpaqueReply, Refusal, Success, Unanswered};

        let Some(record) = self.members.get_mut(&call.member) else { return };
        record.schedule_trial(now, outcome);
        match call.number {
            Some(_) => record.open -= 1,
            None if matches!(outcome, Unanswered | Abandoned) => return,
            None => {}
        }

        // A dropped call counts only if its reply was overdue, unlike a hedged call that has lost.
        if outcome == Abandoned && !is_reply_overdue(took, self.latest) {
            record.awaited_since = None;
            return;
        }

        // A refusal or an error of the application is no failure: the member has answered.
        let is_reply = matches!(outcome, Success | OpaqueReply);
        let has_failed = matches!(outcome, Failure | Unanswered | Abandoned);
        record.failures = record.failures << 1 | u8::from(has_failed);
        record.errors = record.errors << 1 | u8::from(!is_reply);
        record.has_refused = outcome == Refusal;
        if !has_failed {
            record.awaited_since = None;
        }
        // A member that fails on and off is not reported each time.
        if record.failures == 0 {
            record.is_reported = false;
        }

        // Only replies show how long the method normally takes, because an error may come at once.
        if !is_reply {
            return;
        }
        self.may_hide_errors = outcome == OpaqueReply;
        self.quickest = Some(took.min(self.quickest.unwrap_or(took)));
        if let Some(number) = call.number {
            self.latest = Some(took);
            record.latest = took;
            record.answered = record.answered.max(number);
            record.longest = took.max(record.longest - record.longest / LONGEST_DECAY);
        }
    }

    /// Returns whether `member` fails or hangs, whatever the others do.
    pub(crate) fn is_sick(&self, now: Instant, member: NodeId) -> bool {
        self.record(member).symptom(now).is_some()
    }

    /// Returns whether a call that could go to any member of `among` must pass over `member`. A
    /// sick member is ejected only while another can be expected to succeed.
    #[inline]
    pub(crate) fn ejects(&mut self, now: Instant, member: NodeId, among: &Candidates<'_>) -> bool {
        let symptom = self.record(member).symptom(now);
        symptom.is_some_and(|symptom| self.ejects_sick(now, member, symptom, among))
    }

    /// Returns whether a call must pass over `member`, which has `symptom`. Adds a new ejection to
    /// `ejections`.
    #[cold]
    fn ejects_sick(
        &mut self,
        now: Instant,
        member: NodeId,
        symptom: Symptom,
        among: &Candidates<'_>,
    ) -> bool {
        let record = self.record(member);
        // Only a call can show that the member has recovered.
        if record.is_trial_due(now) {
            return false;
        }

        // A new ejection needs a new summary, because the others may have just fallen sick too.
        if let Some(health) = among.recent_health(now) {
            let is_ejected = record.has_substitute(now, symptom, health);
            let is_new_ejection = is_ejected && !record.is_reported;
            if !is_new_ejection {
                return is_ejected;
            }
        }

        let health = self.summarise_health(now, among);
        among.set_health(now, health);

        let is_ejected = record.has_substitute(now, symptom, health);
        if is_ejected && !record.is_reported {
            self.members.entry(member).or_default().is_reported = true;
            self.ejections.push((member, symptom));
        }
        is_ejected
    }

    /// Summarises how well the members of `among` that have the method could take further calls.
    fn summarise_health(&self, now: Instant, among: &Candidates<'_>) -> HealthSummary {
        let mut serving = 0;
        let mut times = Vec::with_capacity(among.members.len());
        for id in among.members.iter().filter(|id| !among.lacks(*id)) {
            let record = self.record(id);
            serving += usize::from(!record.has_refused);
            if record.may_succeed(now) && !among.is_sick_elsewhere(now, id) {
                times.push(record.latest.max(record.reply_wait(now)));
            }
        }

        // A few quick members may be replying with errors, so it then takes a majority.
        let rank = if self.may_hide_errors { serving / 2 } else { 0 };
        let reply_time = if rank < times.len() {
            let (_, time, _) = times.select_nth_unstable(rank);
            Some(*time)
        } else {
            None
        };
        HealthSummary { has_healthy: !times.is_empty(), reply_time }
    }

    /// Returns `selected`, or a less busy member of `among` that is usable and suits a selector
    /// with this `preference` as well.
    pub(crate) fn balance(
        &mut self,
        now: Instant,
        mut selected: NodeId,
        preference: Preference,
        among: &Candidates<'_>,
        is_usable: impl Fn(NodeId) -> bool + Copy,
    ) -> NodeId {
        let members = &*among.members;
        match preference {
            Preference::Indifferent => {
                return self.less_busy(now, selected, || members.after(selected), is_usable);
            }
            Preference::DataCenter => {}
            Preference::LowLoad => selected = self.limit_to_turn(now, selected, among, is_usable),
            // The order may matter to the user, so it holds unless its member is clearly slow.
            _ => {
                let is_quicker = |id| self.is_far_slower(selected, id) && is_usable(id);
                return self.less_busy(now, selected, || members.after(selected), is_quicker);
            }
        }

        // Only a member of the same data centre may take the call, so that the selector's choice of
        // the data centre holds.
        self.less_busy(now, selected, || members.after_in_data_center(selected), is_usable)
    }

    /// Returns `member`, or a usable one of the first [`COMPARED_MAX`] `others` that has a smaller
    /// backlog.
    fn less_busy<I: Iterator<Item = NodeId>>(
        &self,
        now: Instant,
        member: NodeId,
        others: impl FnOnce() -> I,
        is_usable: impl Fn(NodeId) -> bool,
    ) -> NodeId {
        let own = self.record(member);
        let backlog = own.backlog();
        if backlog == 0 {
            return member;
        }

        // The others with a smaller backlog fill this from the front, and the rest from the back.
        let mut compared = [(member, own); COMPARED_MAX];
        let mut front = 0;
        let mut back = COMPARED_MAX;
        for id in others().take(COMPARED_MAX) {
            let record = self.record(id);
            if record.backlog() < backlog {
                compared[front] = (id, record);
                front += 1;
            } else {
                back -= 1;
                compared[back] = (id, record);
            }
        }
        if front == 0 || own.must_keep_turn(now) {
            return member;
        }

        let (less_busy, as_busy) = compared.split_at_mut(back);
        let less_busy = &mut less_busy[..front];
        let is_eligible = |&&(id, record): &&(NodeId, &Record)| {
            record.may_take_call_of(own, now) && is_usable(id)
        };

        // The call normally goes to the least busy member, which has rank 0. If errors may be
        // hidden, that member may be failing, so take the median. It is less busy than `member`
        // only if such members are the majority.
        let mut rank = 0;
        if self.may_hide_errors {
            // This counts `member` too, and stops as soon as the less busy cannot be the majority.
            let busy_count = 1 + as_busy.iter().filter(is_eligible).take(front - 1).count();
            if busy_count == front {
                return member;
            }
            let less_busy_count = less_busy.iter().filter(is_eligible).count();
            rank = busy_count.midpoint(less_busy_count);
        }

        less_busy.sort_unstable_by_key(|(id, record)| (record.backlog(), record.latest, *id));
        less_busy.iter().filter(is_eligible).nth(rank).map_or(member, |(id, _)| *id)
    }

    /// Returns the member to call after a selector has chosen `member` for its low load.
    ///
    /// A member that fails fast has a low load too, and would attract most calls. If `member` may
    /// be such a one, the members take turns instead: the call goes to the usable member whose last
    /// turn is longest ago, or to a less busy one.
    fn limit_to_turn(
        &mut self,
        now: Instant,
        member: NodeId,
        among: &Candidates<'_>,
        is_usable: impl Fn(NodeId) -> bool,
    ) -> NodeId {
        let own = self.record(member);
        let may_fail_fast = own.errors != 0 || self.may_hide_errors;
        // A sick member is selected only for a trial or as the last resort, so it keeps the call.
        let keeps_turn = !may_fail_fast || own.symptom(now).is_some();

        // Find the member whose last turn is the oldest. Another member wins a tie with `member`.
        let others = || among.members.after(member).take(COMPARED_MAX);
        let mut next = member;
        let mut next_turn = own.turn + 1;
        for id in others() {
            let record = self.record(id);
            let turn = record.turn;
            // A member that hangs has a high load and is never selected, so it is reported here.
            let is_ejected = record
                .symptom(now)
                .is_some_and(|symptom| self.ejects_sick(now, id, symptom, among));
            if !keeps_turn && !is_ejected && turn < next_turn && is_usable(id) {
                next = id;
                next_turn = turn;
            }
        }

        self.note_turn(next);
        if keeps_turn {
            return member;
        }

        // `member` competes for the call again, but now by its backlog and its errors.
        let rest = || others().chain([member]).filter(|id| *id != next);
        self.less_busy(now, next, rest, |id| id == member || is_usable(id))
    }

    fn note_turn(&mut self, member: NodeId) {
        self.turns += 1;
        if let Some(record) = self.members.get_mut(&member) {
            record.turn = self.turns;
        }
    }

    /// Returns whether `other` would count as hanging if it took as long as `member` last has.
    fn is_far_slower(&self, member: NodeId, other: NodeId) -> bool {
        self.record(other).reply_wait_max().is_some_and(|max| self.record(member).latest > max)
    }

    #[inline]
    fn record(&self, member: NodeId) -> &Record {
        self.members.get(&member).unwrap_or(&self.blank)
    }
}

impl Record {
    /// Returns whether the member is idle, and its trial call has long been due.
    #[inline]
    fn is_outdated(&self, now: Instant) -> bool {
        self.open == 0 && self.trial_at.is_some_and(|at| at + 3 * TRIAL_WAIT_MAX <= now)
    }

    /// Sets the time of the next trial call, after a call has ended with `outcome`.
    fn schedule_trial(&mut self, now: Instant, outcome: Outcome) {
        let wait = if outcome == Outcome::Failure {
            // Waiting for as long as the failures have lasted doubles the wait with each trial.
            let since = *self.failing_since.get_or_insert(now);
            now.since(since).clamp(TRIAL_WAIT_MIN, TRIAL_WAIT_MAX)
        } else {
            // Even an unanswered call resets the wait, because it may be an idle long poll.
            self.failing_since = None;
            TRIAL_WAIT_MIN
        };
        self.trial_at = Some(now + wait);
    }

    /// Returns the way in which the member is sick, or `None` if it is not.
    #[inline(always)]
    fn symptom(&self, now: Instant) -> Option<Symptom> {
        if self.failures.trailing_ones() >= BAD_CALLS {
            return Some(Symptom::Failing);
        }
        let may_hang = self.open >= BAD_CALLS && self.awaited_since? + REPLY_WAIT_MIN < now;
        (may_hang && self.is_overdue(now)).then_some(Symptom::Hanging)
    }

    #[cold]
    fn is_overdue(&self, now: Instant) -> bool {
        self.reply_wait_max().is_some_and(|max| self.reply_wait(now) > max)
    }

    /// Returns whether `health` shows a member that does better than this one, which has
    /// `symptom`. If none does, an ejection would only move the load.
    fn has_substitute(&self, now: Instant, symptom: Symptom, health: HealthSummary) -> bool {
        match symptom {
            Symptom::Failing => health.has_healthy,
            Symptom::Hanging => {
                health.reply_time.is_some_and(|time| time < self.reply_wait(now) / 2)
            }
        }
    }

    /// Returns whether the member is far from sick, or worth a trial. The margin keeps members that
    /// fall sick together from ejecting each other.
    fn may_succeed(&self, now: Instant) -> bool {
        let is_late = self.reply_wait_max().is_some_and(|max| self.reply_wait(now) > max / 2);
        let is_erring = self.failures.count_ones() > 1 || self.errors == u8::MAX;
        let is_far_from_sick = !is_erring && !self.has_refused && !is_late;
        self.is_trial_due(now) || is_far_from_sick
    }

    /// Returns whether the member keeps a call for which it was chosen, however busy it is.
    fn must_keep_turn(&self, now: Instant) -> bool {
        // A call now and then shows whether the member is slow, or only its open calls are.
        let is_due = self.begun_at + self.latest.clamp(TRIAL_WAIT_MIN, TRIAL_WAIT_MAX) < now;
        is_due || self.symptom(now).is_some()
    }

    /// Returns whether this member is healthy enough to take a call from the member `busier`. One
    /// that fails fast has no open calls, and must not attract more.
    #[inline]
    fn may_take_call_of(&self, busier: &Self, now: Instant) -> bool {
        !self.has_more_errors_than(busier) && self.symptom(now).is_none()
    }

    #[inline]
    fn has_more_errors_than(&self, other: &Self) -> bool {
        self.errors != 0 && self.errors.count_ones() > other.errors.count_ones()
    }

    /// Returns the number of open calls, less those that a later call has overtaken.
    fn backlog(&self) -> u64 {
        (self.begun - self.answered).min(self.open.into())
    }

    fn is_trial_due(&self, now: Instant) -> bool {
        self.trial_at.is_none_or(|at| at <= now)
    }

    /// Returns the time for which the member has left its calls unanswered.
    fn reply_wait(&self, now: Instant) -> Duration {
        now.since(self.awaited_since.unwrap_or(now))
    }

    /// Returns the longest normal wait for a reply, or `None` if no reply has shown that.
    fn reply_wait_max(&self) -> Option<Duration> {
        (!self.longest.is_zero()).then(|| REPLY_WAIT_MIN + 2 * self.longest)
    }
}

impl Outcome {
    /// Returns the outcome of a call that has ended with `status`.
    pub(crate) fn of(status: &Status) -> Self {
        match status.code {
            Code::AppError | Code::TooLarge | Code::Cancelled => Self::RequestError,
            // Only a handler's own refusal may have run. It is no sign of a sick member.
            Code::PermissionDenied if status.may_have_run() => Self::RequestError,
            Code::DeadlineExceeded | Code::Overloaded if status.never_sent() => Self::Abandoned,
            Code::DeadlineExceeded => Self::Unanswered,
            code if code == Code::Overloaded || status.may_have_run() => Self::Failure,
            _ => Self::Refusal,
        }
    }
}

/// Returns whether a call that was dropped after `took` had waited clearly longer than the `latest`
/// reply of any member has taken.
#[inline]
fn is_reply_overdue(took: Duration, latest: Option<Duration>) -> bool {
    latest.is_some_and(|latest| took > latest + latest / 2)
}

#[cfg(test)]
mod tests;
