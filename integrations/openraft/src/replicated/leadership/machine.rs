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

use std::collections::BTreeMap;
use std::mem;
use std::time::Duration;

use chinwag::Code;
use chinwag::protocol::time::Instant;

use super::facts::Facts;
use super::messages::{Action, Event, Round, Unready, Verdict};
use super::preferred::Preferred;
use super::table::PeerTable;
use super::timers::{self, Rule, Timers, Timing};
use crate::handover::ASK_TIMEOUT;
use crate::replicated::history::is_left_out;
use crate::replicated::wire::{Ballot, Ids, Position, ProbeAnswer, is_outgoing};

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
    tenure: Tenure,
    preferred: Preferred,
    search_interval: Duration,
    verdict: Option<Verdict>,
}

/// A replica's contact with its group. Its admission and its handle set the public fields too.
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
struct Tenure {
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
    Unheard,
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
        if self.tenure.ballot != facts.tenure {
            self.reset_tenure(facts);
        } else if self.has_recovered(facts) || self.has_stood_still(facts.now) {
            // Heartbeats go out again, and the followers get the full time to answer them.
            self.tenure.pause = None;
            self.timers.set(Rule::Majority, facts.now + self.timing.silence_max);
        }

        let mut actions = Vec::new();
        if let Some((rule, event)) = ended {
            actions.extend(self.step(rule, event, facts));
        }
        while let Some(rule) = self.timers.begin_due(facts.now, facts.tenure.is_some()) {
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
        let is_elected = self.tenure.ballot.is_some();
        let (deadline, _) = self.timers.next(is_elected).expect("readiness always has a deadline");
        deadline
    }

    /// Returns the latest verdict, once.
    pub(super) const fn poll_verdict(&mut self) -> Option<Verdict> {
        self.verdict.take()
    }

    pub(crate) const fn pause(&self) -> Option<Pause> {
        self.tenure.pause
    }

    /// Returns whether a leader has called within 2 s, or this replica has led with a majority.
    pub(crate) fn hears_leader(&self, now: Instant) -> bool {
        self.has_heard_leader_within(self.timing.silence_max, now)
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
    fn reset_tenure(&mut self, facts: &Facts) {
        self.tenure = Tenure { ballot: facts.tenure, ..Tenure::default() };
        self.table.forget_laggards();

        self.timers.set(Rule::Progress, facts.now);
        self.timers.set(Rule::Links, facts.now);
        // The followers of a new leader get the full time to answer its first heartbeats.
        self.timers.set(Rule::Majority, facts.now + self.timing.silence_max);
    }

    /// Returns whether the leader is paused, and the cause of the pause is gone.
    fn has_recovered(&self, facts: &Facts) -> bool {
        match self.tenure.pause {
            Some(Pause::Unheard) => facts.unheard_for < self.timing.silence_max,
            Some(Pause::CannotCommit) => facts.committed > self.tenure.blocked_at,
            None => false,
        }
    }

    /// Returns whether this process has stood still, so that it has sent no heartbeats that the
    /// followers could have answered. A leader must try one before it counts as unheard.
    fn has_stood_still(&self, now: Instant) -> bool {
        self.tenure.pause.is_none() && now.since(self.poll_timeout()) >= self.timing.silence_max / 2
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

    /// A voter or a learner is ready while it hears a leader and has caught up. Any other replica
    /// is ready unless its handle has searched in vain for 4 s.
    fn judge_readiness(&mut self, facts: &Facts) -> Next {
        // No leader calls a leader. For it, the last answer of a majority counts as that call.
        if facts.can_serve {
            self.handle_leader_heard(facts.now - facts.unheard_for);
        }

        let unready = self.why_unready(facts);
        let lacks_leader = self.lacks_leader(facts);
        self.verdict = Some(Verdict { unready, lacks_leader });
        Next::Wait(self.timing.verdict_every)
    }

    /// Returns the reason why the replica is not ready, or `None` if it is ready.
    fn why_unready(&self, facts: &Facts) -> Option<Unready> {
        // A replica that can save nothing has failed, whatever it hears.
        if facts.is_disk_hung {
            return Some(Unready::HungDisk(self.timing.stall_max));
        }

        if self.hears_leader(facts.now) && !self.contact.is_outside {
            return self.why_unready_with_leader(facts);
        }

        // A voter and a learner keep a copy of the state, which ages without a leader.
        if self.lacks_leader(facts) {
            return Some(self.why_voter_lacks_leader(facts));
        }
        if facts.own.is_learner {
            return Some(Unready::LearnerWithoutLeader);
        }

        // No leader calls any other replica, so only its handle can tell that none is reachable.
        // A search as short as an election is no failure.
        let searched_for = facts.now.since(self.contact.search_began.unwrap_or(facts.now));
        (searched_for >= self.timing.election_max).then_some(Unready::HandleWithoutLeader)
    }

    /// Returns the reason why a replica that hears a leader, or leads, is not ready.
    fn why_unready_with_leader(&self, facts: &Facts) -> Option<Unready> {
        if let Some(rival) = facts.rival {
            // Two groups accept writes under one name, and only an operator can choose one.
            Some(Unready::Rival(rival))
        } else if self.is_caught_up(facts.now) {
            None
        } else if facts.tenure.is_some() {
            // A leader has every entry, so it waits for the disks or for `apply`.
            Some(Unready::LeaderBehind)
        } else {
            Some(Unready::Behind)
        }
    }

    /// Returns the most specific reason why a voter that hears no leader is not ready.
    fn why_voter_lacks_leader(&self, facts: &Facts) -> Unready {
        // A replica has a floor if it has joined an existing group with an empty log.
        let has_joined = facts.own.progress.is_some_and(|progress| progress.floor.is_some());

        if has_joined && facts.awaits_founders {
            // The program may have meant to found a second group under a name that is in use.
            Unready::WithoutFounders
        } else if facts.own.all_voters().is_empty() {
            // The log is empty. A leader calls only the replicas that its own log names.
            Unready::NeverCalled
        } else if facts.sync_time > self.timing.sync_time_max {
            // A vote counts only once it is synced, so a slow disk can make every election fail.
            Unready::NoLeaderOnSlowDisk(self.timing.sync_time_max)
        } else {
            Unready::NoLeader
        }
    }

    /// Returns whether the replica votes, as far as it knows, and hears no leader.
    fn lacks_leader(&self, facts: &Facts) -> bool {
        self.is_voter(facts) && !self.contact.is_outside && !self.hears_leader(facts.now)
    }

    /// Returns whether the replica's own log, or else its admission, makes it a voter.
    fn is_voter(&self, facts: &Facts) -> bool {
        let voters = facts.own.all_voters();

        // The log of a removed voter usually ends within that change. A shard that has moved away
        // must not make this node unready whenever it lacks a leader.
        let is_moved = facts.shard.is_some() && is_outgoing(facts.id, &facts.own.voters);
        if voters.contains(&facts.id) && !is_moved {
            return true;
        }

        // A partial log may lack the very entry that has added this replica.
        let is_log_partial = voters.is_empty() || facts.is_below_floor;
        is_log_partial && self.contact.is_named_voter
    }

    /// Each second, a replica asks the leader, which may be itself, for its last entry. When it has
    /// synced and applied that entry, it has all that was written when it asked. That also shows a
    /// disk that hangs. The commit index in the leader's calls could not tell, because a call can
    /// wait long before it is sent.
    fn catch_up(&mut self, event: Event, facts: &Facts, elapsed: Duration) -> Next {
        match event {
            Event::Due if self.hears_leader(facts.now) => self.ask_leader(facts),
            Event::Probed => {
                let Some(last) = self.read_leader(Rule::CatchUp, facts) else {
                    // The leader may be changing, and the state ages meanwhile. So ask again soon.
                    return Next::Wait(timers::RETRY_EVERY.saturating_sub(elapsed));
                };
                self.timers.set(Rule::LeaderLag, facts.now + timers::ASK_EVERY);
                Next::Do(Action::AwaitEntry(last))
            }
            Event::Done => {
                // The state is complete as of the question, and not as of now.
                self.contact.complete_at = Some(facts.now - elapsed);
                self.timers.stop(Rule::LeaderLag);
                self.timers.set(Rule::Readiness, facts.now);
                Next::Wait(timers::ASK_EVERY.saturating_sub(elapsed))
            }
            // There is no leader to ask.
            _ => Next::Wait(timers::ASK_EVERY.saturating_sub(elapsed)),
        }
    }

    /// While a replica waits for that entry, it goes on asking how slow the leader's writes are.
    fn renew_leader_lag(&mut self, event: Event, facts: &Facts) -> Next {
        if event == Event::Due {
            return self.ask_leader(facts);
        }

        self.read_leader(Rule::LeaderLag, facts);
        Next::Wait(timers::ASK_EVERY)
    }

    /// Probes the node of this replica's vote, which is the leader if there is one.
    fn ask_leader(&self, facts: &Facts) -> Next {
        let leader = Ids::from_iter(facts.own.progress.map(|progress| progress.vote.node));
        Next::Do(Action::Probe(leader, self.timing.silence_max, Round::Small))
    }

    /// Records the leader's lag. Returns its last entry, if it has answered as the leader.
    fn read_leader(&mut self, rule: Rule, facts: &Facts) -> Option<Position> {
        let answers = self.table.answers(rule, facts.own.group());
        let Some(leader) = answers.values().find(|answer| answer.leads) else {
            // Without a leader's report of slow writes, the state may be no older than usual.
            self.contact.leader_lag = Duration::ZERO;
            return None;
        };

        self.contact.leader_lag = leader.lag;
        leader.progress?.last
    }

    /// A leader calls only the replicas that its log names, and tells none that it was removed. So
    /// a replica that has heard no leader for 1 s searches for it. A learner then asks to be added,
    /// and any other replica finds out whether it still votes.
    fn search_silent_leader(&mut self, event: Event, facts: &Facts) -> Next {
        match event {
            Event::Due if self.must_search(facts) => return self.begin_search(facts),
            Event::Due => self.search_interval = self.timing.search_every,
            Event::Probed => {
                if let Some(action) = self.end_search(facts) {
                    return Next::Do(action);
                }
            }
            _ => {}
        }
        Next::Wait(self.search_interval)
    }

    /// Returns whether the leader is silent, and a search could tell the replica anything new.
    fn must_search(&self, facts: &Facts) -> bool {
        if self.has_heard_leader_within(self.timing.search_after, facts.now) {
            return false;
        }
        // The replica knows already why no leader calls it.
        if self.contact.is_outside {
            return false;
        }
        // A learner must not ask for the log of a group that its program may not have meant.
        if facts.own.is_learner {
            return !facts.awaits_founders;
        }

        // An empty replica of a shard may have been moved away. Any other empty replica is taken
        // for a new voter, which stays unready until it is added.
        let is_new_voter = facts.shard.is_none() && facts.own.all_voters().is_empty();
        !is_new_voter
    }

    /// Probes the known nodes. Each search of one silence lengthens the interval by a quarter.
    fn begin_search(&mut self, facts: &Facts) -> Next {
        let longer = self.search_interval + self.search_interval / 4;
        self.search_interval = longer.min(self.timing.election_max);

        self.contact.known.extend(facts.own.all_voters());
        let round = Round::Search(facts.own.progress.unwrap_or_default());
        Next::Do(Action::Probe(self.contact.known.clone(), self.timing.silence_max, round))
    }

    /// Learns the voters from the answers to a search. Returns the action of a learner that has
    /// found its leader.
    fn end_search(&mut self, facts: &Facts) -> Option<Action> {
        let progress = facts.own.progress.unwrap_or_default();
        let answers = self.table.answers(Rule::Search, facts.own.group());

        // A leader whose log ends before this replica's could name outdated voters.
        let leader = answers.iter().find(|(_, answer)| answer.leads_past(progress));
        let Some((&leader, answer)) = leader else {
            self.end_search_without_leader(answers, facts);
            return None;
        };

        self.contact.known = answer.all_voters();
        if facts.own.is_learner {
            return Some(Action::JoinAsLearner(leader));
        }
        self.contact.is_outside = !self.contact.known.contains(&facts.id);
        None
    }

    fn end_search_without_leader(
        &mut self,
        mut answers: BTreeMap<u64, ProbeAnswer>,
        facts: &Facts,
    ) {
        // The next search also asks the voters that the peers know.
        self.contact.known.extend(answers.values().flat_map(ProbeAnswer::all_voters));

        // A shard without a leader goes by the voters in the most recent log, which may be its own.
        answers.insert(facts.id, facts.own.clone());
        let may_be_moved =
            facts.shard.is_some() && !facts.own.is_learner && !self.hears_leader(facts.now);
        if may_be_moved && is_left_out(facts.id, &answers) {
            self.contact.is_outside = true;
        }
    }

    /// To spread the leaders of shards, a leader hands over to the shard's preferred voter once
    /// that has been ready for 10 s, or at once in the shard's first minute. The wait doubles, up
    /// to 640 s, whenever that voter loses the leadership again within five minutes.
    fn yield_to_preferred(&mut self, event: Event, facts: &Facts) -> Next {
        if event == Event::Done {
            // A transfer that has failed then counts as a leadership that was lost at once.
            self.preferred.handle_leading(facts.now);
        } else if let Some(voter) = self.preferred.handle_facts(facts)
            && let Some(action) = self.check_preferred(voter, event, facts)
        {
            return Next::Do(action);
        }
        Next::Wait(timers::PREFERRED_EVERY)
    }

    /// Returns the next action in one check of the preferred `voter`, or `None` at its end.
    fn check_preferred(&mut self, voter: u64, event: Event, facts: &Facts) -> Option<Action> {
        let answers = self.table.answers(Rule::Preferred, None);
        let run = answers.get(&voter).map(|answer| answer.run);

        match (event, run) {
            // The probe tells the voter's run, so that a restart between two checks is noticed.
            (Event::Due, _) if facts.can_serve && voter != facts.id => {
                Some(Action::Probe([voter].into(), ASK_TIMEOUT, Round::Small))
            }
            // The voter runs. It must also be willing to lead, and have caught up.
            (Event::Probed, Some(_)) => Some(Action::FindSuccessor(vec![voter])),
            (Event::Successor(Some(_)), Some(run)) => {
                let has_waited = self.preferred.handle_ready(facts.now, run);
                // A leader that stops or leaves has a hand-over of its own under way.
                (has_waited && facts.may_stand).then_some(Action::HandOver(voter))
            }
            // A change of the group has delayed the hand-over, which says nothing of the voter.
            (Event::Skipped, _) => None,
            // The check has failed, or this replica could not make it. So the wait begins anew.
            _ => {
                self.preferred.handle_unready();
                None
            }
        }
    }

    /// Each second, a leader probes the followers that lack entries and have confirmed none since.
    /// One that receives a snapshot or begins new transactions is slow, and not stalled.
    fn track_progress(&mut self, event: Event, facts: &Facts, elapsed: Duration) -> Next {
        if event == Event::Due {
            let laggards = self.table.update_laggards(facts);
            if !laggards.is_empty() {
                return Next::Do(Action::Probe(laggards, self.timing.progress_every, Round::Small));
            }
        }
        Next::Wait(self.timing.progress_every.saturating_sub(elapsed))
    }

    /// The leader's own link may drop large packets if a live follower is stalled, or last answered
    /// 1 to 5 s ago. The leader then sends all voters a padded probe, at most every 5 s. It sends
    /// none without such a sign, because a lost one stops a connection that small entries pass.
    ///
    /// It pauses if a majority's probes time out, although later heartbeats are answered over new
    /// connections. A link that is merely slow delays those heartbeats too.
    fn try_links(&mut self, event: Event, facts: &Facts, elapsed: Duration) -> Next {
        let Timing { silence_max, election_max, stall_max, progress_every, .. } = self.timing;

        if event == Event::Probed {
            if self.loses_large_packets(facts) {
                self.tenure.pause = Some(Pause::CannotCommit);
                self.tenure.blocked_at = facts.committed;
                // `Majority` ends the pause once the others have had the time for an election.
                self.timers.set(Rule::Majority, facts.now + election_max);
            }
            return Next::Wait(stall_max.saturating_sub(elapsed));
        }

        // The usual gap between two heartbeats needs no earlier check.
        let silence = facts.longest_silence_in(self.timing.verdict_every..stall_max);
        if silence >= progress_every || facts.is_any_live(&self.stalled(facts)) {
            return Next::Do(Action::Probe(facts.other_voters(), silence_max, Round::Padded));
        }
        Next::Wait(progress_every - silence)
    }

    /// Returns whether a majority answers heartbeats, while the padded probes of a majority have
    /// timed out.
    fn loses_large_packets(&self, facts: &Facts) -> bool {
        let is_heard = facts.unheard_for < self.timing.silence_max;
        is_heard && facts.own.is_majority(|&voter| self.has_lost_padded_probe(voter, facts))
    }

    /// Returns whether the padded probe of a live `voter` has timed out. The timeout of a dead one
    /// says nothing of the leader's link.
    fn has_lost_padded_probe(&self, voter: u64, facts: &Facts) -> bool {
        facts.is_live(voter) && self.table.has_timed_out(Rule::Links, voter)
    }

    /// A leader pauses if no majority has answered for 2 s, so that the followers which it still
    /// reaches help to elect another. openraft's `quorum_loss_probe_interval` would do so at the
    /// end of the lease, and thus depose a process that stalls for half a second.
    ///
    /// It also pauses if it can commit nothing while the other voters might. For example, its disk
    /// hangs and it has lost the link to one of two followers, or its link drops large packets. A
    /// hung disk alone is no reason. If all disks are slow, no other leader could be elected.
    ///
    /// A pause ends with its cause, or after 4 s. The leader then sends heartbeats for as long.
    fn pause_without_majority(&mut self, event: Event, facts: &Facts) -> Next {
        let Timing { silence_max, election_max, recheck_min, .. } = self.timing;

        // This leader has heard of no successor during its pause, so it tries again.
        if self.tenure.pause.take().is_some() {
            return Next::Wait(election_max);
        }

        if event == Event::Probed {
            // A commit during the probes has shown that the leader is not blocked.
            let is_still_blocked = facts.committed == self.tenure.blocked_at;
            if is_still_blocked && self.might_others_commit(facts) {
                self.tenure.pause = Some(Pause::CannotCommit);
            }
        } else if facts.unheard_for >= silence_max {
            self.tenure.pause = Some(Pause::Unheard);
        } else if self.misses_too_many_voters(facts) {
            self.tenure.blocked_at = facts.committed;
            return Next::Do(self.probe_stalled_voters(facts));
        }

        if self.tenure.pause.is_some() {
            return Next::Wait(election_max);
        }
        let until_unheard = silence_max.saturating_sub(facts.unheard_for);
        Next::Wait(until_unheard.max(recheck_min))
    }

    /// Returns whether the voters on which the leader can count are no majority.
    fn misses_too_many_voters(&self, facts: &Facts) -> bool {
        let missing = self.missing_voters(facts);
        !facts.own.is_majority(|voter| !missing.contains(voter))
    }

    /// Returns the probes that tell a voter with a slow disk from one that gets no large packets. A
    /// silent voter needs none, because it is known to be out of reach.
    fn probe_stalled_voters(&self, facts: &Facts) -> Action {
        let stalled = self.stalled_voters(facts);
        let answering = stalled.difference(&self.silent_voters(facts)).copied().collect();
        Action::Probe(answering, self.timing.silence_max, Round::Padded)
    }

    /// Returns whether a majority without this leader might commit under another one.
    fn might_others_commit(&self, facts: &Facts) -> bool {
        facts.own.is_majority(|&voter| voter != facts.id && self.might_follow_another(voter, facts))
    }

    /// Returns whether `voter` might work with another leader. One that the padded probe has
    /// reached is stalled by its own disk, and would be so under any leader. Any other live voter
    /// works, or lacks only a good link to this leader.
    fn might_follow_another(&self, voter: u64, facts: &Facts) -> bool {
        facts.is_live(voter) && !self.table.has_reached(Rule::Majority, voter)
    }

    /// A leader without file descriptors keeps its majority over the connections that it has, but
    /// shuts out a voter that reconnects. So it hands over, at most every 10 s, if its node has
    /// failed to accept a connection within 2 s in which a live voter was silent.
    fn yield_without_descriptors(&mut self, event: Event, facts: &Facts) -> Next {
        match event {
            Event::Due if facts.is_any_live(&self.silent_voters(facts)) => {
                return Next::Do(Action::CountFailedAccepts);
            }
            // No voter is shut out, so the failures until now do not count.
            Event::Due => self.tenure.failed_accepts = None,
            Event::FailedAccepts(count) => {
                let before = self.tenure.failed_accepts.replace(count);
                let has_failed_again = before.is_some_and(|before| count > before);
                if facts.can_serve && has_failed_again {
                    return Next::Do(Action::FindSuccessor(successors(facts)));
                }
            }
            Event::Successor(Some(id)) => return Next::Do(Action::HandOver(id)),
            Event::Done => return Next::Wait(timers::ACCEPTS_PAUSE),
            _ => {}
        }
        Next::Wait(timers::ACCEPTS_EVERY)
    }

    /// Every 2 s, a leader removes the learners that have stopped or died, and the new voters whose
    /// change was abandoned a minute ago.
    fn drop_gone_learners(&mut self, event: Event, facts: &Facts) -> Next {
        let Facts { id, ref learners, .. } = *facts;
        let silence_max = self.timing.silence_max;

        match event {
            // Adding a learner also completes an interrupted change, and keeps the outgoing voters
            // as learners. Such a leader serves no request, and its heartbeats prevent an election.
            Event::Due if learners.contains(&id) => return Next::Do(Action::RemoveSelf),
            Event::Due if facts.can_serve && !learners.is_empty() => {
                return Next::Do(Action::Probe(learners.clone(), silence_max, Round::Small));
            }
            // A change counts as abandoned only after a minute of unbroken checks.
            Event::Due => self.tenure.copied_at.clear(),
            Event::Probed => {
                return Next::Do(Action::RemoveLearners(self.find_gone_learners(facts)));
            }
            _ => {}
        }
        Next::Wait(silence_max)
    }

    /// Returns the probed learners that need the log no longer. Records since when each new voter
    /// has had its copy.
    fn find_gone_learners(&mut self, facts: &Facts) -> Ids {
        let copied_before = mem::take(&mut self.tenure.copied_at);
        let mut gone = Ids::new();

        for (id, reply) in self.table.replies(Rule::Learners) {
            let is_gone = match reply {
                // It wants the log for good, or is a new voter that still copies it.
                Ok(answer) if answer.is_learner || answer.is_catching_up => false,
                // It is a new voter that has its copy, and waits for a change to give it its vote.
                Ok(_) => {
                    let copied_at = copied_before.get(&id).copied().unwrap_or(facts.now);
                    self.tenure.copied_at.insert(id, copied_at);
                    facts.now.since(copied_at) >= timers::ABANDONED_AFTER
                }
                // Its replica has stopped, or its node has died. Any other failure may pass.
                Err(code) => *code == Code::UnknownService || !facts.is_live(id),
            };
            if is_gone {
                gone.insert(id);
            }
        }
        gone
    }
}

/// Returns the other voters in the order in which a leader without descriptors asks them to lead.
/// The next id comes first, so that two such nodes do not just take turns.
fn successors(facts: &Facts) -> Vec<u64> {
    let mut voters = Vec::from_iter(facts.other_voters());
    voters.sort_by_key(|voter| voter.wrapping_sub(facts.id));
    voters
}
