//! [`Outliers`]: finds the members that fail or delay one method's calls while others do not.
//!
//! Each member has [`SAMPLES`] samples of the time that its calls take. An open call counts with its
//! age, so a silent member shows long before any call times out. A member is an *outlier* if even
//! its best sample is clearly worse than the worst one of a typical other member. A method that is
//! slow everywhere, or only for some requests, therefore makes no outlier.
//!
//! An outlier is *ejected*: calls pass over it, except for a trial now and then.

use std::collections::BTreeMap;
use std::time::Duration;

use chinwag_core::id::NodeId;
use chinwag_core::rpc::{Code, Status};
use chinwag_core::select::Topology;
use chinwag_core::time::Instant;

/// The number of calls that must all be bad. Envoy also ejects a host after five failures.
const SAMPLES: usize = 5;

/// The time with which a failed call counts.
const FAILED: Duration = Duration::MAX;

/// The factor by which a slow member exceeds the usual time of the others plus its round trip.
const SLOW_FACTOR: u32 = 4;

/// The time up to which no call is slow. A busy scheduler can cause such delays anywhere.
const SLOW_MIN: Duration = Duration::from_millis(100);

/// The round trip that is assumed until probes have measured one. Guests never measure it.
const RTT_ASSUMED: Duration = Duration::from_millis(100);

/// Each successful sample lowers a member's longest time by one part in this number.
const PEAK_DECAY: u32 = 128;

/// The most members with which one is compared, so that the cost does not grow with the cluster.
const COMPARED_MAX: usize = 16;

/// The wait before an ejected member gets a trial call. It doubles with each trial.
const TRIAL_WAIT_MIN: Duration = Duration::from_secs(1);
const TRIAL_WAIT_MAX: Duration = Duration::from_secs(16);

/// The time after which old calls no longer count in comparisons, and after which a member's next
/// ejection is a new one.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(60);

/// The recent balanced calls of one method, by member.
#[derive(Debug, Default)]
pub(crate) struct Outliers {
    members: BTreeMap<NodeId, Record>,
    /// The version of the view from which the members were last pruned.
    version: u64,
}

#[derive(Debug, Default)]
struct Record {
    samples: [Sample; SAMPLES],
    /// The index of the sample to replace next.
    next: usize,
    /// The start of the last call.
    called_at: Option<Instant>,
    /// The longest time of a recent successful call; `None` before the first.
    peak: Option<Duration>,
    /// Whether the last call was refused, as by a member without the service.
    has_refused: bool,
    /// `Some` while the member is ejected: the duration that its calls exceed, or `MAX` if they
    /// fail.
    ejected_beyond: Option<Duration>,
    /// The next trial of a member that is ejected, or recently was.
    trial: Option<Trial>,
}

/// The time of one ended call, and the start of the open call that will replace it.
#[derive(Clone, Copy, Debug, Default)]
struct Sample {
    took: Duration,
    open_since: Option<Instant>,
}

#[derive(Clone, Copy, Debug)]
struct Trial {
    at: Instant,
    wait: Duration,
}

/// An open call whose end must be passed to [`Outliers::end`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sampled {
    member: NodeId,
    index: usize,
    since: Instant,
}

/// The way in which a call has ended, as far as it concerns the member's health.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Success,
    /// An error of the application or of the request. It may come sooner than any success, so its
    /// time is no measure for other members.
    RequestError,
    Failure,
    /// The member does not take such calls: it lacks the method, is leaving, or is gone.
    Refusal,
    /// The caller stopped waiting, or never sent the call. Only the time of its wait counts.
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

/// The reason why a member is an outlier.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Symptom {
    Failing,
    Slow,
}

impl Outliers {
    /// Forgets the members that are not in `view`, the topology of the whole cluster.
    pub(crate) fn prune(&mut self, view: &Topology) {
        if std::mem::replace(&mut self.version, view.version()) != view.version() {
            self.members.retain(|id, _| view.load(*id).is_some());
        }
    }

    /// Decides whether a call that could go to any member of `among` may go to `member`.
    pub(crate) fn judge(&mut self, now: Instant, member: NodeId, among: &Topology) -> Verdict {
        let symptom =
            self.symptom(now, member, among).filter(|_| self.can_spare(now, member, among));
        let Some(record) = self.members.get_mut(&member) else { return Verdict::Admit };
        let limit = symptom.map(|(_, limit)| limit);
        let was_ejected = std::mem::replace(&mut record.ejected_beyond, limit).is_some();
        let Some((symptom, _)) = symptom else { return Verdict::Admit };
        record.trial.take_if(|trial| !was_ejected && trial.at + FORGOTTEN_AFTER <= now);
        match record.trial {
            None => {
                record.trial = Some(Trial { at: now + TRIAL_WAIT_MIN, wait: TRIAL_WAIT_MIN });
                Verdict::Eject(symptom)
            }
            Some(trial) if trial.at <= now => {
                let wait = (2 * trial.wait).min(TRIAL_WAIT_MAX);
                record.trial = Some(Trial { at: now + wait, wait });
                // The trial needs a sample, even if all earlier calls still hang.
                let sample = &mut record.samples[record.next];
                *sample = Sample { took: sample.time(now), open_since: None };
                Verdict::Admit
            }
            Some(_) => Verdict::StillEjected,
        }
    }

    /// Records the start of a call. Returns `None` if all samples of `member` have open calls.
    pub(crate) fn begin(&mut self, now: Instant, member: NodeId) -> Option<Sampled> {
        let record = self.members.entry(member).or_default();
        if !record.is_recent(now) {
            *record = Record::default();
        }
        let Record { samples, next, called_at, .. } = record;
        *called_at = Some(now);
        let index =
            (*next..SAMPLES).chain(0..*next).find(|&it| samples[it].open_since.is_none())?;
        samples[index].open_since = Some(now);
        *next = (index + 1) % SAMPLES;
        Some(Sampled { member, index, since: now })
    }

    /// Records the end of a call, unless a trial has taken over its sample.
    pub(crate) fn end(&mut self, now: Instant, call: Sampled, outcome: Outcome) {
        let took = now.since(call.since);
        // A caller may give up before `SLOW_MIN`. Such waits add up if every other member would
        // have answered by then, which is not so for the loser of a race.
        let others =
            self.members.iter().filter(|(id, it)| **id != call.member && it.is_recent(now));
        let peak = || others.filter_map(|(_, it)| it.peak).max();
        let adds_up = outcome == Outcome::Abandoned && peak().is_some_and(|it| took > it + it / 2);
        let Some(record) = self.members.get_mut(&call.member) else { return };
        let sample = &mut record.samples[call.index];
        if sample.open_since.take_if(|since| *since == call.since).is_none() {
            return;
        }
        sample.took = match outcome {
            Outcome::Success | Outcome::RequestError | Outcome::Refusal => took,
            Outcome::Failure => FAILED,
            Outcome::Abandoned if adds_up => sample.took.saturating_add(took),
            Outcome::Abandoned => sample.took.max(took),
        };
        record.has_refused = outcome == Outcome::Refusal;
        if outcome == Outcome::Success {
            record.peak = record.peak.map(|peak| peak - peak / PEAK_DECAY).max(Some(took));
        }
    }

    /// Returns the way in which `member` is worse than at least half of the others, if it is, and
    /// the time beyond which they make it slow.
    fn symptom(
        &self,
        now: Instant,
        member: NodeId,
        among: &Topology,
    ) -> Option<(Symptom, Duration)> {
        let record = self.members.get(&member).filter(|it| it.is_recent(now))?;
        let best = record.times(now).min().filter(|best| *best > SLOW_MIN)?;
        let others = self.others(now, member, among).filter(|it| !it.has_refused);
        if best == FAILED {
            let failing = others.filter(|it| it.often_fails()).count();
            let is_worse = 2 * failing < self.serving(now, member, among);
            return is_worse.then_some((Symptom::Failing, Duration::MAX));
        }
        // A few slow requests on the others do not end an ejection.
        let tail_max = record.ejected_beyond.unwrap_or(Duration::MAX);
        let limits = others.filter_map(|it| it.limit(now, tail_max));
        let mut limits = Vec::from_iter(limits.take(COMPARED_MAX));
        limits.sort_unstable();
        let typical = limits.get(limits.len().saturating_sub(1) / 2).copied();
        // A selector may never call some members, such as far ones. They are taken to be as quick
        // as this member has been.
        let has_untried = self.others(now, member, among).count() + 1 < among.len();
        let own = record.peak.filter(|_| has_untried).map(|peak| SLOW_FACTOR * peak);
        let limit = typical.into_iter().chain(own).min()?;
        let rtt = among.rtt(member).or_else(|| among.data_center_rtt(among.data_center(member)?));
        let distance = SLOW_FACTOR * rtt.unwrap_or(RTT_ASSUMED);
        (best > limit.saturating_add(distance)).then_some((Symptom::Slow, limit))
    }

    /// Returns whether half of the members would remain if `member` were passed over too.
    fn can_spare(&self, now: Instant, member: NodeId, among: &Topology) -> bool {
        let ejected = self.others(now, member, among).filter_map(|it| it.ejected_beyond).count();
        2 * (ejected + 1) <= self.serving(now, member, among)
    }

    /// Returns the number of members that may have the method: `member`, and all others that have
    /// not refused their last call.
    fn serving(&self, now: Instant, member: NodeId, among: &Topology) -> usize {
        among.len() - self.others(now, member, among).filter(|it| it.has_refused).count()
    }

    /// Returns the records of the other members of `among` that have been called recently.
    fn others(
        &self,
        now: Instant,
        member: NodeId,
        among: &Topology,
    ) -> impl Iterator<Item = &Record> {
        let is_other = move |id| id != member && among.load(id).is_some();
        self.members
            .iter()
            .filter_map(move |(id, record)| is_other(*id).then_some(record))
            .filter(move |it| it.is_recent(now))
    }
}

impl Record {
    fn is_recent(&self, now: Instant) -> bool {
        self.called_at.is_some_and(|at| now < at + FORGOTTEN_AFTER)
    }

    fn times(&self, now: Instant) -> impl Iterator<Item = Duration> {
        self.samples.iter().map(move |sample| sample.time(now))
    }

    /// Returns the time beyond which another member is slow beside this one, or `None` before the
    /// first success. This member's slowest calls raise it to at most `tail_max`.
    fn limit(&self, now: Instant, tail_max: Duration) -> Option<Duration> {
        let times = self.times(now).filter(|time| *time != FAILED);
        let (best, worst) = (self.times(now).min()?, times.fold(self.peak?, Duration::max));
        let tail = worst.saturating_add(worst / 2).min(tail_max);
        Some(if self.often_fails() { FAILED } else { best.saturating_mul(SLOW_FACTOR).max(tail) })
    }

    /// Returns whether more than one sample has failed. A single failure can happen anywhere.
    fn often_fails(&self) -> bool {
        self.samples.iter().filter(|sample| sample.took == FAILED).count() > 1
    }
}

impl Sample {
    fn time(self, now: Instant) -> Duration {
        self.open_since.map_or(self.took, |since| self.took.max(now.since(since)))
    }
}

impl Outcome {
    pub(crate) fn of<T>(result: &Result<T, Status>) -> Self {
        let Err(status) = result else { return Self::Success };
        match status.code {
            Code::AppError | Code::TooLarge | Code::Cancelled => Self::RequestError,
            Code::DeadlineExceeded | Code::Overloaded if status.never_sent() => Self::Abandoned,
            Code::DeadlineExceeded | Code::Overloaded => Self::Failure,
            _ if status.may_have_run() => Self::Failure,
            _ => Self::Refusal,
        }
    }
}
