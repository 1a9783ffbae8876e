//! [`Leadership`]: the rules by which a replica is ready, serves, hands over or pauses.
//!
//! Elections are openraft's: the voters elect a new leader when heartbeats stop. A leader that
//! stops or leaves hands over in `crate::handover`, and `crate::failover` replaces one that has
//! crashed. Those two rules also serve `crate::start`, so they are outside this machine.
//!
//! A follower is *silent* if it has answered no heartbeat for 2 s. It is *stalled* if it has lacked
//! entries for 5 s without progress. Heartbeats are small and need no disk, so it may still answer
//! them. It is *live* while gossip says so. A disk *hangs* once a transaction has lasted 5 s. All
//! figures are the defaults of [`Timing`].
//!
//! The machine reads the time, openraft's state, and a table of peers that one prober fills.
//! `timers.rs` gives the reason for each duration. These are the rules:
//!
//! - `Readiness`: the replica is not ready if its disk has hung for 5 s, it has heard no leader for
//!   2 s, or its state is 4 s old.
//! - `CatchUp`: each second, the replica asks for the leader's last entry and waits for it. That
//!   gives the age of its state.
//! - `LeaderLag`: if that wait lasts over a second, the replica asks how slow the leader's writes
//!   are. Its state may then be up to 16 s older.
//! - `Search`: a replica that has heard no leader for 1 s finds out whether it still votes. A
//!   learner asks for the log.
//! - `Preferred`: the leader hands over to a shard's preferred voter that has been ready for 10 to
//!   640 s.
//! - `Progress`: the leader probes a follower that lacks entries and confirms none.
//! - `Links`: the leader sends padded probes if a live follower is stalled, or last answered 1 to
//!   5 s ago. It pauses if a majority loses them but answers later heartbeats.
//! - `Majority`: the leader pauses its heartbeats, in turns of 4 s, if no majority has answered for
//!   2 s, or only the other voters could commit.
//! - `Accepts`: the leader hands over to the next id if a live voter is silent while the leader's
//!   node fails to accept connections.
//! - `Learners`: the leader removes a learner that is gone, or itself if it has become one.
//!
//! `Links` waits for a sign of trouble, because a lost probe stops its connection. Regular probes
//! would cause endless elections in a group that sends only small messages over links with a wrong
//! MTU.
//!
//! The rules in `history/` protect data, and an old answer could mislead them. So they never read
//! the table of peers. Neither do the check of a successor and a handle's search for the leader.

mod catch_up;
mod hand_over;
mod learners;
mod pause;
mod readiness;
mod search;

use std::collections::BTreeMap;
use std::mem;
use std::time::Duration;

use chinwag::protocol::time::Instant;

use super::facts::Facts;
use super::messages::{Action, Event, Verdict};
use super::preferred::Preferred;
use super::table::PeerTable;
use super::timers::{self, Rule, Timers, Timing};
use crate::replicated::wire::{Ballot, Ids, Position};

/// The state machine of one replica. It has no clock, task or lock.
///
/// Its driver calls [`handle`](Self::handle) at [`poll_timeout`](Self::poll_timeout), and whenever
/// an action ends. Each [`Rule`] is one method, which takes an [`Event`] and returns what is next.
/// Setting the timer of a rule makes it ignore the end of its running action.
#[derive(Default)]
pub(crate) struct Leadership {
    timing: Timing,
    timers: Timers,
    pub(super) table: PeerTable,
    pub(crate) contact: Contact,
    leader_state: LeaderState,
    preferred: Preferred,
    search_interval: Duration,
    verdict: Option<Verdict>,
}

/// A replica's contact with its group. Its bootstrap and its handle set the public fields too.
#[derive(Default)]
pub(crate) struct Contact {
    /// The nodes that a search asks beside the voters in the log.
    pub(crate) known: Ids,
    /// Whether the program or the group has named this node as a voter. It counts until the log is
    /// complete.
    pub(crate) is_named_voter: bool,
    /// Whether another replica has said that this one is no voter, and no leader has called since.
    /// It is never true of a learner.
    pub(crate) is_outside: bool,
    /// The time since which the handle of a replica without a vote has searched for the leader.
    pub(crate) search_began: Option<Instant>,
    leader_heard: Option<Instant>,
    /// The latest time of which this replica has applied all committed entries.
    complete_at: Option<Instant>,
    /// The time that the leader's own writes take, as it has last reported.
    leader_lag: Duration,
}

/// The state that a leader loses with its term.
#[derive(Default)]
struct LeaderState {
    ballot: Option<Ballot>,
    pause: Option<Pause>,
    /// The last committed entry when too many voters were last found missing, or lost a probe.
    blocked_at: Option<Position>,
    failed_accepts: Option<u64>,
    /// For each new voter that does not vote yet, the time since which it has had its copy.
    copied_at: BTreeMap<u64, Instant>,
}

/// The reason why a leader sends no heartbeats and takes no requests, so that another is elected.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Pause {
    /// No majority answers. Appends go on, so that an answer can end the pause.
    QuorumLost,
    /// It can commit nothing, while the other voters might. Appends pause too.
    CannotCommit,
}

/// The result of a rule's step.
enum Next {
    Wait(Duration),
    Do(Action),
}

impl Leadership {
    pub(crate) fn new(timing: Timing) -> Self {
        Self { timing, search_interval: timing.search_every, ..Self::default() }
    }

    /// Starts the rules, once the replica is admitted and openraft runs.
    pub(super) fn start(&mut self, facts: &Facts) {
        for rule in [Rule::Readiness, Rule::CatchUp, Rule::Accepts, Rule::Learners] {
            self.timers.set(rule, facts.now);
        }

        // No leader calls a new learner before the learner has found it and asked for the log.
        let wait = if facts.own.is_learner { Duration::ZERO } else { self.search_interval };
        self.timers.set(Rule::Search, facts.now + wait);

        // Only a shard has a preferred voter.
        if facts.shard.is_some() {
            self.preferred = Preferred::new(facts);
            self.timers.set(Rule::Preferred, facts.now + timers::PREFERRED_EVERY);
        }
    }

    /// Continues the rule whose action has `ended`, and runs all rules that are due.
    pub(super) fn handle(
        &mut self,
        facts: &Facts,
        ended: Option<(Rule, Event)>,
    ) -> Vec<(Rule, Action)> {
        if self.leader_state.ballot != facts.elected_with {
            self.reset_leader_state(facts);
        } else if self.has_recovered(facts) || self.has_stood_still(facts.now) {
            // Heartbeats go out again, and the followers get the full time to answer them.
            self.leader_state.pause = None;
            self.timers.set(Rule::Majority, facts.now + self.timing.silence_max);
        }

        let mut actions = Vec::new();
        if let Some((rule, event)) = ended {
            actions.extend(self.step(rule, event, facts));
        }
        while let Some(rule) = self.timers.begin_due(facts.now, facts.elected_with.is_some()) {
            self.table.begin_round(rule);
            actions.extend(self.step(rule, Event::Due, facts));
        }
        actions
    }

    /// Asks for a new verdict, because the leader or the voters have changed.
    pub(super) fn handle_change(&mut self, now: Instant) {
        self.timers.set(Rule::Readiness, now);
    }

    /// Records a sign of the leader. Returns whether it ends a silence, in which the replica may
    /// have missed any number of entries. A rule is then due.
    pub(crate) fn handle_leader_heard(&mut self, at: Instant) -> bool {
        let was_outside = mem::take(&mut self.contact.is_outside);
        let has_returned = was_outside || !self.hears_leader(at);
        self.contact.leader_heard = Some(at);

        if has_returned {
            self.contact.complete_at = None;
            self.timers.set(Rule::CatchUp, at);
            self.timers.stop(Rule::LeaderLag);
        }
        has_returned
    }

    /// Returns the time at which the next rule is due.
    pub(super) fn poll_timeout(&self) -> Instant {
        let is_elected = self.leader_state.ballot.is_some();
        let (deadline, _) = self.timers.next(is_elected).expect("readiness always has a deadline");
        deadline
    }

    /// Returns the latest verdict, once.
    pub(super) const fn poll_verdict(&mut self) -> Option<Verdict> {
        self.verdict.take()
    }

    pub(crate) const fn pause(&self) -> Option<Pause> {
        self.leader_state.pause
    }

    /// Returns whether a leader has called within 2 s, or this replica has led with a majority.
    pub(crate) fn hears_leader(&self, now: Instant) -> bool {
        self.has_heard_leader_within(self.timing.silence_max, now)
    }

    /// Returns whether the replica has lacked a leader, or has been behind, for longer than an
    /// election explains.
    pub(crate) fn is_stale(&self, now: Instant) -> bool {
        let election_max = self.timing.election_max;
        // A replica that has just started does not know the age of its state yet.
        let is_behind =
            self.contact.complete_at.is_some() && !self.is_caught_up(now - election_max);
        is_behind || !self.has_heard_leader_within(election_max, now)
    }

    /// Returns whether the state is under 4 s old. If all disks are slow, no replica would serve
    /// better than another. So it may be up to 16 s older while the leader's own writes are slow.
    pub(crate) fn is_caught_up(&self, now: Instant) -> bool {
        // The age spans two waits for an entry: the last completed one, and the running one.
        // The bound is for a write that has sat through a long stall.
        let shared_lag = 2 * self.contact.leader_lag.min(2 * self.timing.age_max);
        self.contact.complete_at.is_some_and(|at| now.since(at) < self.timing.age_max + shared_lag)
    }

    /// Returns the voters on which a leader cannot count: the silent and the stalled ones, and
    /// itself if its disk hangs.
    pub(crate) fn missing_voters(&self, facts: &Facts) -> Ids {
        let mut missing = self.stalled_voters(facts);
        missing.extend(self.silent_voters(facts));
        if facts.is_disk_hung {
            missing.insert(facts.id);
        }
        missing
    }

    /// Returns the stalled followers, also those that do not vote.
    pub(super) fn stalled(&self, facts: &Facts) -> Ids {
        self.table.without_progress(facts, self.timing.stall_max)
    }

    fn stalled_voters(&self, facts: &Facts) -> Ids {
        self.stalled(facts).intersection(&facts.other_voters()).copied().collect()
    }

    fn silent_voters(&self, facts: &Facts) -> Ids {
        let mut voters = facts.other_voters();
        voters.retain(|&voter| facts.silence(voter) >= self.timing.silence_max);
        voters
    }

    fn has_heard_leader_within(&self, time: Duration, now: Instant) -> bool {
        self.contact.leader_heard.is_some_and(|at| now.since(at) < time)
    }

    /// Forgets the last term as a leader, because this replica was elected or deposed.
    fn reset_leader_state(&mut self, facts: &Facts) {
        self.leader_state = LeaderState { ballot: facts.elected_with, ..LeaderState::default() };
        self.table.forget_laggards();

        self.timers.set(Rule::Progress, facts.now);
        self.timers.set(Rule::Links, facts.now);
        // The followers of a new leader get the full time to answer its first heartbeats.
        self.timers.set(Rule::Majority, facts.now + self.timing.silence_max);
    }

    /// Returns whether the leader is paused, and the cause of the pause is gone.
    fn has_recovered(&self, facts: &Facts) -> bool {
        match self.leader_state.pause {
            Some(Pause::QuorumLost) => facts.since_quorum_ack < self.timing.silence_max,
            Some(Pause::CannotCommit) => facts.committed > self.leader_state.blocked_at,
            None => false,
        }
    }

    /// Returns whether this process has stood still, so that it has sent no heartbeats that the
    /// followers could have answered. A leader must try one before it counts as unheard.
    fn has_stood_still(&self, now: Instant) -> bool {
        self.leader_state.pause.is_none()
            && now.since(self.poll_timeout()) >= self.timing.silence_max / 2
    }

    /// Runs one step of `rule`. Returns its action, or sets its timer.
    fn step(&mut self, rule: Rule, event: Event, facts: &Facts) -> Option<(Rule, Action)> {
        // The action of a rule that was reset meanwhile is outdated.
        let began = self.timers.began_at(rule)?;
        let elapsed = facts.now.since(began);

        let next = match rule {
            Rule::Readiness => self.judge_readiness(facts),
            Rule::CatchUp => self.catch_up(event, facts, elapsed),
            Rule::LeaderLag => self.renew_leader_lag(event, facts),
            Rule::Search => self.search_silent_leader(event, facts),
            Rule::Preferred => self.yield_to_preferred(event, facts),
            // The other rules begin only on a leader.
            Rule::Progress => self.track_progress(event, facts, elapsed),
            Rule::Links => self.try_links(event, facts, elapsed),
            Rule::Majority => self.pause_without_majority(event, facts),
            Rule::Accepts => self.yield_without_descriptors(event, facts),
            Rule::Learners => self.drop_gone_learners(event, facts),
        };

        match next {
            Next::Wait(time) => {
                self.timers.set(rule, facts.now + time);
                None
            }
            Next::Do(action) => Some((rule, action)),
        }
    }
}
