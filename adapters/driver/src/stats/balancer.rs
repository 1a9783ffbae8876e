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

/// The recent calls of one method to one member.
#[derive(Clone, Copy, Debug, Default)]
struct Record {
    /// The number of calls that have not ended.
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
        if record.open == 0 || record.awaited_since.is_none() {
            record.awaited_since = Some(now);
        }
        record.open += 1;
        record.begun += 1;
        record.begun_at = now;
        record.trial_at = Some(now + TRIAL_WAIT_MAX);
        (member, record.begun)
    }

    /// Records the end of a call that `took` this long.
    pub(crate) fn end(&mut self, now: Instant, call: Call, took: Duration, outcome: Outcome) {
        use Outcome::{Abandoned, Failure, OpaqueReply, Refusal, Success, Unanswered};
        let (member, number) = call;
        let Some(record) = self.members.get_mut(&member) else { return };
        record.open -= 1;
        record.schedule_trial(now, outcome);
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
        if !has_failed {
            record.awaited_since = None;
        }
        // A member that fails on and off is not reported each time.
        if record.failures == 0 {
            record.is_reported = false;
        }
        if is_reply {
            self.latest = Some(took);
            self.may_hide_errors = outcome == OpaqueReply;
            self.quickest = Some(took.min(self.quickest.unwrap_or(took)));
            record.latest = took;
            record.answered = record.answered.max(number);
            record.longest = took.max(record.longest - record.longest / LONGEST_DECAY);
        }
    }

    /// Decides whether a call that could go to any member of `among` may go to `member`. A sick
    /// member is ejected only while another can be expected to succeed.
    pub(crate) fn judge(&mut self, now: Instant, member: NodeId, among: &Topology) -> Verdict {
        let record = self.record(member);
        let Some(symptom) = record.symptom(now) else { return Verdict::Admit };
        // Only a call can show that the member has recovered.
        if record.is_trial_due(now) {
            return Verdict::Admit;
        }
        let has_substitute = match symptom {
            Symptom::Failing => self.records(among).any(|other| other.may_succeed(now)),
            Symptom::Silent => self.are_others_quicker(now, record.silence(now), among),
        };
        // If no member does better, an ejection would only move the load.
        if !has_substitute {
            return Verdict::Admit;
        }
        if record.is_reported {
            return Verdict::StillEjected;
        }
        self.members.insert(member, Record { is_reported: true, ..record });
        Verdict::Eject(symptom)
    }

    /// Returns whether enough healthy members of `among` reply within half of `silence` to eject a
    /// member that has been silent for that long.
    fn are_others_quicker(&self, now: Instant, silence: Duration, among: &Topology) -> bool {
        let needed = if self.may_hide_errors {
            // A few quick members may be replying with errors, so it takes a majority.
            let serving = self.records(among).filter(|other| !other.has_refused).count();
            serving / 2 + 1
        } else {
            1
        };
        let healthy = self.records(among).filter(|other| other.may_succeed(now));
        let quicker = healthy.filter(|other| other.latest.max(other.silence(now)) < silence / 2);
        quicker.take(needed).count() == needed
    }

    /// Returns `member`, or one of `others` that has a smaller backlog.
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
        let mut ranking = Vec::new();
        for id in others.chain([member]) {
            let record = self.record(id);
            // A member that fails fast has no open calls, and must not attract more.
            let has_more_errors = record.errors.count_ones() > own.errors.count_ones();
            if record.symptom(now).is_none() && !has_more_errors {
                ranking.push((record.backlog(), record.latest, id));
            }
        }
        ranking.sort_unstable();
        // If errors may be hidden, the least busy member may be failing, so take the median.
        let place = if self.may_hide_errors { ranking.len() / 2 } else { 0 };
        let (backlog, _, id) = ranking[place];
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
        let own = self.record(member);
        let may_fail_fast = own.errors != 0 || self.may_hide_errors;
        // A sick member is selected only for a trial or as the last resort, so it keeps the call.
        if !may_fail_fast || own.symptom(now).is_some() {
            self.note_turn(member);
            return member;
        }
        let all = others.iter().copied().chain([member]);
        let next = all.clone().min_by_key(|id| self.record(*id).turn).unwrap_or(member);
        self.note_turn(next);
        self.less_busy(now, next, all.filter(|id| *id != next))
    }

    fn note_turn(&mut self, member: NodeId) {
        self.turns += 1;
        if let Some(record) = self.members.get_mut(&member) {
            record.turn = self.turns;
        }
    }

    /// Returns whether `other` would count as silent if it took as long as `member` last has.
    pub(crate) fn is_far_slower(&self, member: NodeId, other: NodeId) -> bool {
        self.record(other).silence_max().is_some_and(|max| self.record(member).latest > max)
    }

    fn record(&self, member: NodeId) -> Record {
        self.members.get(&member).copied().unwrap_or_default()
    }

    fn records(&self, among: &Topology) -> impl Iterator<Item = Record> {
        among.iter().map(|id| self.record(id))
    }
}

impl Record {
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
