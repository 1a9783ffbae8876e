//! The durations of all rules of the leadership, and the timer of each rule.

use std::collections::BTreeMap;
use std::time::Duration;

use chinwag::protocol::time::Instant;

/// The interval at which a replica asks for the leader's last entry. Idle groups pay for it.
pub(super) const ASK_EVERY: Duration = Duration::from_secs(1);
/// The interval after a question that no leader has answered. A new leader serves about that soon.
pub(super) const RETRY_EVERY: Duration = Duration::from_millis(50);
/// The time between two counts of failed accepts, in which a voter that is shut out dials again.
pub(super) const ACCEPTS_EVERY: Duration = Duration::from_secs(2);
/// The pause after a hand-over. If all nodes lack descriptors, the leadership must not circle fast.
pub(super) const ACCEPTS_PAUSE: Duration = Duration::from_secs(10);
/// The interval between checks of the preferred voter, of which several must pass in a row.
pub(super) const PREFERRED_EVERY: Duration = Duration::from_secs(1);
/// The bounds of the time for which the preferred voter must be ready, to show that it stays up.
pub(super) const WAIT_MIN: Duration = Duration::from_secs(10);
pub(super) const WAIT_MAX: Duration = Duration::from_secs(640);
/// The time for which the preferred voter must keep the leadership. Otherwise its wait doubles,
/// because each death of a leader fails the writes that are under way.
pub(super) const PROBATION: Duration = Duration::from_mins(5);
/// The time after the founding in which a preferred voter that has not led yet need not wait. It
/// may start late, or lose the first election because its node is founding many shards.
pub(super) const FOUNDING_TIME: Duration = Duration::from_mins(1);
/// The time for which a new voter's finished copy is kept current, for `set_voters` to be repeated.
pub(super) const ABANDONED_AFTER: Duration = Duration::from_mins(1);

/// The durations that grow with the election timeout. The figures are the defaults.
#[derive(Clone, Copy, Default)]
pub(crate) struct Timing {
    /// 300 ms: the time that an election allows for a round trip and a sync together.
    pub(super) sync_time_max: Duration,
    /// 300 ms: the longest time between two verdicts. Heartbeats bring news no more often.
    pub(super) verdict_every: Duration,
    /// 2 s: the time after which a replica counts as silent. It forgives several lost heartbeats.
    pub(crate) silence_max: Duration,
    /// 1.32 s: the leader's silence after which a follower campaigns. It is `None` with an explicit
    /// election timeout, which leaves that to openraft.
    pub(crate) campaign_after: Option<Duration>,
    /// 100 ms: the least time between two checks of the majority, as a silence nears its limit.
    pub(super) recheck_min: Duration,
    /// 4 s: the time in which voters notice a silent leader, and elect another.
    pub(super) election_max: Duration,
    /// 1 s: the silence after which a replica searches. A removed one finds out while it is ready.
    pub(super) search_after: Duration,
    /// 500 ms: the first interval between searches. It grows to `election_max`, to save probes.
    pub(super) search_every: Duration,
    /// 4 s: the age up to which a state counts as caught up. It covers a change of the leader.
    pub(super) age_max: Duration,
    /// 5 s: the time after which a replica with work and no progress counts as stalled. A
    /// transaction has two or three syncs, so this forgives syncs of 1.5 s.
    pub(crate) stall_max: Duration,
    /// 1 s: the interval at which a leader looks for progress, so that one late answer is no stall.
    /// A silence as long causes padded probes. By 1.5 s, a new connection could have ended it.
    pub(super) progress_every: Duration,
}

impl Timing {
    pub(crate) fn new(election_timeout: Duration) -> Self {
        let heartbeat = election_timeout / 10 * 3;
        let silence_max = 2 * election_timeout;
        let stall_max = 5 * election_timeout.max(Duration::from_secs(1));

        Self {
            sync_time_max: heartbeat,
            verdict_every: heartbeat.min(Duration::from_secs(1)),
            silence_max,
            campaign_after: None,
            recheck_min: silence_max / 20,
            election_max: 2 * silence_max,
            search_after: election_timeout,
            search_every: election_timeout / 2,
            age_max: silence_max + 2 * ASK_EVERY,
            stall_max,
            progress_every: stall_max / 5,
        }
    }
}

/// A rule of the machine. Those from `Progress` on begin only on a leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rule {
    Readiness,
    CatchUp,
    LeaderLag,
    Search,
    Preferred,
    Progress,
    Links,
    Majority,
    Accepts,
    Learners,
}

impl Rule {
    fn is_for_leaders(self) -> bool {
        self >= Self::Progress
    }
}

/// The state of each rule: it waits for a deadline, it runs, or it is stopped.
#[derive(Default)]
pub(super) struct Timers {
    deadlines: BTreeMap<Rule, Instant>,
    /// The rules that run, each with the time at which it began.
    running: BTreeMap<Rule, Instant>,
}

impl Timers {
    /// Makes `rule` wait for `deadline`, even if it runs.
    pub(super) fn set(&mut self, rule: Rule, deadline: Instant) {
        self.running.remove(&rule);
        self.deadlines.insert(rule, deadline);
    }

    pub(super) fn stop(&mut self, rule: Rule) {
        self.running.remove(&rule);
        self.deadlines.remove(&rule);
    }

    /// Returns the time at which `rule` began, if it runs.
    pub(super) fn began_at(&self, rule: Rule) -> Option<Instant> {
        self.running.get(&rule).copied()
    }

    /// Returns the earliest deadline, and its rule. A leader's rules count only if `is_elected`.
    pub(super) fn next(&self, is_elected: bool) -> Option<(Instant, Rule)> {
        let deadlines = self.deadlines.iter().map(|(&rule, &deadline)| (deadline, rule));
        deadlines.filter(|(_, rule)| is_elected || !rule.is_for_leaders()).min()
    }

    /// Returns a rule that is due, which then runs.
    pub(super) fn begin_due(&mut self, now: Instant, is_elected: bool) -> Option<Rule> {
        let (deadline, rule) = self.next(is_elected)?;
        if deadline > now {
            return None;
        }

        self.deadlines.remove(&rule);
        self.running.insert(rule, now);
        Some(rule)
    }
}
