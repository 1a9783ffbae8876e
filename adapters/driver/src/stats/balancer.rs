//! [`Balancer`]: corrects a selector's choice by the recent calls of one method.
//!
//! A member that fails or is silent is *ejected*: calls pass over it, except for a trial now and
//! then. A slow member is not. Its open calls add up, so it gives its turn to a less busy member,
//! but still gets enough calls to warm a cache or to answer a long poll.

use std::collections::BTreeMap;
use std::time::Duration;

use chinwag_core::id::NodeId;
use chinwag_core::rpc::{Code, Status};
use chinwag_core::select::Topology;
use chinwag_core::time::Instant;

/// The number of failed or unanswered calls that make a member sick. Envoy also counts five.
const BAD_CALLS: u32 = 5;

/// The time without a reply that is always allowed. A busy host can cause such a delay.
const SILENCE_MIN: Duration = Duration::from_millis(500);

/// Each reply lowers a member's longest time by one part in this number.
const LONGEST_DECAY: u32 = 128;

/// The bounds of the wait before an ejected member gets a trial call.
const TRIAL_WAIT_MIN: Duration = Duration::from_secs(1);
const TRIAL_WAIT_MAX: Duration = Duration::from_secs(16);

/// A member, and the number of a call to it.
pub(crate) type Call = (NodeId, u64);

/// The recent balanced calls of one method, by member.
#[derive(Debug, Default)]
pub(crate) struct Balancer {
    members: BTreeMap<NodeId, Record>,
    /// The version of the view from which the members were last pruned.
    version: u64,
    /// The time that the latest reply of any member has taken.
    latest: Option<Duration>,
    /// The shortest time that any reply has taken.
    pub(crate) quickest: Option<Duration>,
    /// Whether the replies are of a type in which an error would not be recognised.
    may_hide_errors: bool,
    /// The number of calls of [`Balancer::limit_to_turn`].
    turns: u64,
}

#[derive(Clone, Copy, Debug, Default)]
struct Record {
    open: u32,
    /// The numbers of the latest call, and of the latest that has got a reply.
    begun: u64,
    answered: u64,
    begun_at: Instant,
    /// The last eight calls that failed or were unanswered, with the latest in the lowest bit.
    failures: u8,
    /// The same for errors of any kind.
    errors: u8,
    /// Whether the last call was refused, as by a member without the service.
    has_refused: bool,
    /// The times of the latest reply and of the longest recent one. They are zero before the first.
    latest: Duration,
    longest: Duration,
    /// The start of the first call since the member last answered or was idle.
    awaited_since: Option<Instant>,
    /// The value of `Balancer::turns` at the member's last turn.
    turn: u64,
    /// The end of the first of the latest calls that have all ended with an error of the member.
    failing_since: Option<Instant>,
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

/// The decision whether a call may go to a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Admit,
    /// The member is passed over for the first time, which the caller reports.
    Eject(Symptom),
    StillEjected,
}

/// The reason why a member is ejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Symptom {
    Failing,
    Silent,
}

impl Balancer {
    /// Records the start of a call, and forgets the members outside of `view`, the whole cluster.
    pub(crate) fn begin(&mut self, now: Instant, member: NodeId, view: &Topology) -> Call {
        if std::mem::replace(&mut self.version, view.version()) != view.version() {
            let is_member = |id| id == view.local() || view.load(id).is_some();
            self.members.retain(|id, record| record.open > 0 || is_member(*id));
        }
        let record = self.members.entry(member).or_default();
        // Failures say nothing about a member that has not been called for long.
        if record.open == 0 && record.trial_at.is_some_and(|at| at + 3 * TRIAL_WAIT_MAX <= now) {
            *record = Record { longest: record.longest, turn: record.turn, ..Record::default() };
        }
        record.awaited_since = record.awaited_since.filter(|_| record.open > 0).or(Some(now));
        (record.open, record.begun, record.begun_at) = (record.open + 1, record.begun + 1, now);
        record.trial_at = Some(now + TRIAL_WAIT_MAX);
        (member, record.begun)
    }

    /// Records the end of a call that `took` this long.
    pub(crate) fn end(&mut self, now: Instant, call: Call, took: Duration, outcome: Outcome) {
        use Outcome::{Abandoned, Failure, OpaqueReply, Refusal, Success, Unanswered};
        let Some(record) = self.members.get_mut(&call.0) else { return };
        record.open -= 1;
        // The wait for the next trial call is as long as the member has been failing, so it doubles
        // with each failed trial. A timeout does not count: the call may be an idle long poll.
        record.failing_since = record.failing_since.or(Some(now)).filter(|_| outcome == Failure);
        let wait = now.since(record.failing_since.unwrap_or(now));
        record.trial_at = Some(now + wait.clamp(TRIAL_WAIT_MIN, TRIAL_WAIT_MAX));
        // A dropped call counts only if its reply was overdue, unlike a hedged call that has lost.
        if outcome == Abandoned && self.latest.is_none_or(|latest| took <= latest + latest / 2) {
            record.awaited_since = None;
            return;
        }
        let is_reply = matches!(outcome, Success | OpaqueReply);
        let has_failed = matches!(outcome, Failure | Unanswered | Abandoned);
        record.failures = record.failures << 1 | u8::from(has_failed);
        record.errors = record.errors << 1 | u8::from(!is_reply);
        record.has_refused = outcome == Refusal;
        record.awaited_since.take_if(|_| !has_failed);
        // A member that fails on and off is not reported each time.
        record.is_reported &= record.failures != 0;
        if is_reply {
            (self.latest, self.may_hide_errors) = (Some(took), outcome == OpaqueReply);
            self.quickest = Some(took.min(self.quickest.unwrap_or(took)));
            (record.latest, record.answered) = (took, record.answered.max(call.1));
            record.longest = took.max(record.longest - record.longest / LONGEST_DECAY);
        }
    }

    /// Decides whether a call that could go to any member of `among` may go to `member`. A sick
    /// member is ejected only while another can be expected to succeed.
    pub(crate) fn judge(&mut self, now: Instant, member: NodeId, among: &Topology) -> Verdict {
        let record = self.record(member);
        let fit = || among.iter().map(|id| self.record(id)).filter(|it| it.may_succeed(now));
        let is_quicker = |it: &Record| it.latest.max(it.silence(now)) < record.silence(now) / 2;
        // The few members that still answer may be those whose errors are hidden.
        let serving = || among.iter().filter(|id| !self.record(*id).has_refused).count();
        let too_few = || if self.may_hide_errors { serving() / 2 } else { 0 };
        let has_stand_in = |symptom| match symptom {
            Symptom::Failing => fit().next().is_some(),
            Symptom::Silent => fit().filter(is_quicker).nth(too_few()).is_some(),
        };
        let symptom =
            record.symptom(now).filter(|it| !record.is_trial_due(now) && has_stand_in(*it));
        match (symptom, record.is_reported) {
            (None, _) => Verdict::Admit,
            (Some(_), true) => Verdict::StillEjected,
            (Some(symptom), false) => {
                self.members.insert(member, Record { is_reported: true, ..record });
                Verdict::Eject(symptom)
            }
        }
    }

    /// Returns `member`, or one of `others` that has a smaller backlog.
    ///
    /// A member that fails fast has no open calls, so it does not count. If errors may be hidden,
    /// the median member gets the call in place of the least busy.
    pub(crate) fn less_busy(
        &self,
        now: Instant,
        member: NodeId,
        others: impl Iterator<Item = NodeId>,
    ) -> NodeId {
        let own = self.record(member);
        // A call now and then shows whether the member is slow, or only its open calls are.
        let is_due = own.begun_at + own.latest.clamp(TRIAL_WAIT_MIN, TRIAL_WAIT_MAX) < now;
        if own.backlog() == 0 || is_due || own.symptom(now).is_some() {
            return member;
        }
        let all = others.chain([member]).map(|id| (id, self.record(id)));
        let fit = all.filter(|(_, it)| it.symptom(now).is_none());
        let fit = fit.filter(|(_, it)| it.errors.count_ones() <= own.errors.count_ones());
        let mut ranking = Vec::from_iter(fit.map(|(id, it)| (it.backlog(), it.latest, id)));
        ranking.sort_unstable();
        let (backlog, _, id) = ranking[if self.may_hide_errors { ranking.len() / 2 } else { 0 }];
        if backlog < own.backlog() { id } else { member }
    }

    /// Returns `member`, which was selected for its low load, unless quick errors may be the cause
    /// of that. The turn then goes to the member that has waited longest for one, or a less busy
    /// one. `others` must have no ejected member.
    pub(crate) fn limit_to_turn(
        &mut self,
        now: Instant,
        member: NodeId,
        others: &[NodeId],
    ) -> NodeId {
        let (own, all) = (self.record(member), others.iter().copied().chain([member]));
        let may_fail = (own.errors != 0 || self.may_hide_errors) && own.symptom(now).is_none();
        let next = all.clone().filter(|_| may_fail).min_by_key(|id| self.record(*id).turn);
        let next = next.unwrap_or(member);
        self.turns += 1;
        self.members.entry(next).and_modify(|record| record.turn = self.turns);
        self.less_busy(now, next, all.filter(|id| may_fail && *id != next))
    }

    /// Returns whether `other` would count as silent if it took as long as `member` last has.
    pub(crate) fn is_far_slower(&self, member: NodeId, other: NodeId) -> bool {
        self.record(other).silence_max().is_some_and(|max| self.record(member).latest > max)
    }

    fn record(&self, member: NodeId) -> Record {
        self.members.get(&member).copied().unwrap_or_default()
    }
}

impl Record {
    fn symptom(&self, now: Instant) -> Option<Symptom> {
        if self.failures.trailing_ones() >= BAD_CALLS {
            return Some(Symptom::Failing);
        }
        let is_silent = self.open >= BAD_CALLS && self.silence(now) > self.silence_max()?;
        is_silent.then_some(Symptom::Silent)
    }

    /// Returns whether the member is far from sick, or worth a trial. The margin keeps members that
    /// fall sick together from ejecting each other.
    fn may_succeed(&self, now: Instant) -> bool {
        let is_late = self.silence_max().is_some_and(|max| self.silence(now) > max / 2);
        let is_erring = self.failures.count_ones() > 1 || self.errors == u8::MAX;
        self.is_trial_due(now) || !is_erring && !self.has_refused && !is_late
    }

    /// Returns the number of open calls, less those that a later call has overtaken.
    fn backlog(&self) -> u64 {
        (self.begun - self.answered).min(self.open.into())
    }

    fn is_trial_due(&self, now: Instant) -> bool {
        self.trial_at.is_none_or(|at| at <= now)
    }

    fn silence(&self, now: Instant) -> Duration {
        now.since(self.awaited_since.unwrap_or(now))
    }

    /// Returns the longest normal silence, or `None` if no reply has shown what is normal.
    fn silence_max(&self) -> Option<Duration> {
        (!self.longest.is_zero()).then(|| SILENCE_MIN + 2 * self.longest)
    }
}

impl Outcome {
    /// Returns the outcome of a call that has ended with `status`.
    pub(crate) fn of(status: &Status) -> Self {
        match status.code {
            Code::AppError | Code::TooLarge | Code::Cancelled => Self::RequestError,
            Code::DeadlineExceeded | Code::Overloaded if status.never_sent() => Self::Abandoned,
            Code::DeadlineExceeded => Self::Unanswered,
            code if code == Code::Overloaded || status.may_have_run() => Self::Failure,
            _ => Self::Refusal,
        }
    }
}

#[cfg(test)]
mod tests;
