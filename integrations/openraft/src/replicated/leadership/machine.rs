//! [`Leadership`]: the rules by which a replica is ready, serves, hands over or pauses.
//!
//! Elections are openraft's: the voters elect a new leader when heartbeats stop. A leader that
//! stops or leaves hands over in `crate::handover`, and `crate::failover` replaces one that has
//! crashed.
//!
//! A follower is *silent* if it has answered no heartbeat for 2 s. It is *stalled* if it has lacked
//! entries for 5 s without progress. Heartbeats are small and need no disk, so it may still answer
//! them. It is *live* while gossip says so. A disk *hangs* once a transaction has lasted 5 s. All
//! figures are the defaults of [`Timing`].

use std::collections::BTreeMap;
use std::mem::take;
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
use crate::replicated::wire::{Ballot, Ids, Position, is_outgoing};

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
        let wait = if facts.own.is_learner { Duration::ZERO } else { self.search_interval };
        self.timers.set(Rule::Search, facts.now + wait);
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
        let has_recovered = self.tenure.pause.is_some_and(|pause| match pause {
            Pause::Unheard => facts.unheard_for < self.timing.silence_max,
            Pause::CannotCommit => facts.committed > self.tenure.blocked_at,
        });
        if self.tenure.ballot != facts.tenure {
            self.tenure = Tenure { ballot: facts.tenure, ..Tenure::default() };
            self.table.forget_laggards();
            self.timers.set(Rule::Progress, facts.now);
            self.timers.set(Rule::Links, facts.now);
            self.timers.set(Rule::Majority, facts.now + self.timing.silence_max);
        } else if has_recovered || self.has_stood_still(facts.now) {
            self.tenure.pause = None;
            self.timers.set(Rule::Majority, facts.now + self.timing.silence_max);
        }
        let mut actions = Vec::from_iter(ended.and_then(|(rule, it)| self.step(rule, it, facts)));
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
        let has_returned = take(&mut self.contact.is_outside) || !self.hears_leader(at);
        self.contact.leader_heard = Some(at);
        if has_returned {
            self.contact.complete_at = None;
            self.timers.set(Rule::CatchUp, at);
            self.timers.stop(Rule::LeaderLag);
        }
        has_returned
    }

    pub(super) fn poll_timeout(&self) -> Instant {
        self.timers.next(self.tenure.ballot.is_some()).expect("readiness always has a deadline").0
    }

    pub(super) const fn poll_verdict(&mut self) -> Option<Verdict> {
        self.verdict.take()
    }

    pub(crate) const fn pause(&self) -> Option<Pause> {
        self.tenure.pause
    }

    /// Returns whether a leader has called within 2 s, or this replica has led with a majority.
    pub(crate) fn hears_leader(&self, now: Instant) -> bool {
        self.contact.leader_heard.is_some_and(|at| now.since(at) < self.timing.silence_max)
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
        let mut missing = &self.stalled(facts) & &facts.other_voters();
        missing.extend(self.silent_voters(facts));
        missing.extend(facts.is_disk_hung.then_some(facts.id));
        missing
    }

    pub(super) fn stalled(&self, facts: &Facts) -> Ids {
        self.table.without_progress(facts, self.timing.stall_max)
    }

    fn silent_voters(&self, facts: &Facts) -> Ids {
        let is_silent = |id: &u64| facts.silence(*id) >= self.timing.silence_max;
        facts.other_voters().into_iter().filter(is_silent).collect()
    }

    /// Returns whether this process has stood still, so that it has sent no heartbeats that the
    /// followers could have answered. A leader must try one before it counts as unheard.
    fn has_stood_still(&self, now: Instant) -> bool {
        self.tenure.pause.is_none() && now.since(self.poll_timeout()) >= self.timing.silence_max / 2
    }

    fn step(&mut self, rule: Rule, event: Event, facts: &Facts) -> Option<(Rule, Action)> {
        // The action of a rule that was reset meanwhile is outdated.
        let elapsed = facts.now.since(*self.timers.running.get(&rule)?);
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
            Next::Wait(time) => self.timers.set(rule, facts.now + time),
            Next::Do(action) => return Some((rule, action)),
        }
        None
    }

    /// A voter or a learner is ready while it hears a leader and has caught up. Any other replica
    /// is ready unless its handle has searched in vain for 4 s.
    fn judge_readiness(&mut self, facts: &Facts) -> Next {
        let Facts { now, id, ref own, .. } = *facts;
        if facts.can_serve {
            self.handle_leader_heard(now - facts.unheard_for);
        }
        let Self { timing, contact, .. } = &*self;
        let is_moved = facts.shard.is_some() && is_outgoing(id, &own.voters);
        let voters = own.all_voters();
        let is_log_partial = voters.is_empty() || facts.is_below_floor;
        let is_voter =
            (voters.contains(&id) && !is_moved) || (is_log_partial && contact.is_named_voter);
        let has_leader = self.hears_leader(now) && !contact.is_outside;
        let lacks_leader = is_voter && !contact.is_outside && !has_leader;
        let has_joined = own.progress.is_some_and(|it| it.floor.is_some());
        let searched = now.since(contact.search_began.unwrap_or(now));
        let unready = if facts.is_disk_hung {
            Some(Unready::HungDisk(timing.stall_max))
        } else if has_leader && let Some(rival) = facts.rival {
            Some(Unready::Rival(rival))
        } else if has_leader && self.is_caught_up(now) {
            None
        } else if has_leader {
            Some(if facts.tenure.is_some() { Unready::LeaderBehind } else { Unready::Behind })
        } else if lacks_leader && has_joined && facts.awaits_founders {
            Some(Unready::WithoutFounders)
        } else if lacks_leader && facts.sync_time > timing.sync_time_max {
            Some(Unready::NoLeaderOnSlowDisk(timing.sync_time_max))
        } else if lacks_leader {
            Some(Unready::NoLeader)
        } else if own.is_learner {
            Some(Unready::LearnerWithoutLeader)
        } else {
            (searched >= timing.election_max).then_some(Unready::HandleWithoutLeader)
        };
        self.verdict = Some(Verdict { unready, lacks_leader });
        Next::Wait(self.timing.verdict_every)
    }

    /// Each second, a replica asks the leader, which may be itself, for its last entry. When it has
    /// synced and applied that entry, it has all that was written when it asked. That also shows a
    /// disk that hangs. The commit index in the leader's calls could not tell, because a call can
    /// wait long before it is sent.
    fn catch_up(&mut self, event: Event, facts: &Facts, elapsed: Duration) -> Next {
        match event {
            Event::Due if self.hears_leader(facts.now) => return self.ask_leader(facts),
            Event::Probed => {
                let Some(last) = self.read_leader(Rule::CatchUp, facts) else {
                    return Next::Wait(timers::RETRY_EVERY.saturating_sub(elapsed));
                };
                self.timers.set(Rule::LeaderLag, facts.now + timers::ASK_EVERY);
                return Next::Do(Action::AwaitEntry(last));
            }
            Event::Done => {
                self.contact.complete_at = Some(facts.now - elapsed);
                self.timers.stop(Rule::LeaderLag);
                self.timers.set(Rule::Readiness, facts.now);
            }
            _ => {}
        }
        Next::Wait(timers::ASK_EVERY.saturating_sub(elapsed))
    }

    /// While a replica waits for that entry, it goes on asking how slow the leader's writes are.
    fn renew_leader_lag(&mut self, event: Event, facts: &Facts) -> Next {
        if event == Event::Due {
            return self.ask_leader(facts);
        }
        self.read_leader(Rule::LeaderLag, facts);
        Next::Wait(timers::ASK_EVERY)
    }

    fn ask_leader(&self, facts: &Facts) -> Next {
        let leader = Ids::from_iter(facts.own.progress.map(|it| it.vote.node));
        Next::Do(Action::Probe(leader, self.timing.silence_max, Round::Small))
    }

    /// Records the leader's lag. Returns its last entry, if it has answered as the leader.
    fn read_leader(&mut self, rule: Rule, facts: &Facts) -> Option<Position> {
        let answer = self.table.answers(rule, facts.own.group()).into_values().find(|it| it.leads);
        self.contact.leader_lag = answer.as_ref().map_or(Duration::ZERO, |it| it.lag);
        answer?.progress?.last
    }

    /// A leader calls only the replicas that its log names, and tells none that it was removed. So
    /// a replica that has heard no leader for 1 s searches for it. A learner then asks to be added,
    /// and any other replica finds out whether it still votes.
    fn search_silent_leader(&mut self, event: Event, facts: &Facts) -> Next {
        let Facts { now, id, ref own, .. } = *facts;
        let progress = own.progress.unwrap_or_default();
        let may_be_moved = facts.shard.is_some() && !own.is_learner && !self.hears_leader(now);
        let Self { timing, contact, search_interval: interval, .. } = self;
        if event == Event::Due {
            // An empty replica of a shard may have been moved away. Any other empty replica is
            // taken for a new voter, which stays unready until it is added.
            let is_new_voter = facts.shard.is_none() && own.all_voters().is_empty();
            let waits = if own.is_learner { facts.awaits_founders } else { is_new_voter };
            let hears = contact.leader_heard.is_some_and(|at| now.since(at) < timing.search_after);
            if !hears && !waits && !contact.is_outside {
                *interval = timing.election_max.min(*interval + *interval / 4);
                contact.known.extend(own.all_voters());
                let known = contact.known.clone();
                return Next::Do(Action::Probe(known, timing.silence_max, Round::Search(progress)));
            }
            *interval = timing.search_every;
        } else if event == Event::Probed {
            let mut answers = self.table.answers(Rule::Search, own.group());
            if let Some((leader, answer)) = answers.iter().find(|it| it.1.leads_past(progress)) {
                contact.known = answer.all_voters();
                if own.is_learner {
                    return Next::Do(Action::JoinAsLearner(*leader));
                }
                contact.is_outside = !contact.known.contains(&id);
            } else {
                contact.known.extend(answers.values().flat_map(|it| it.all_voters()));
                answers.insert(id, own.clone());
                // A shard without a leader goes by the voters in the most recent log.
                contact.is_outside |= may_be_moved && is_left_out(id, &answers);
            }
        }
        Next::Wait(*interval)
    }

    /// To spread the leaders of shards, a leader hands over to the shard's preferred voter once
    /// that has been ready for 10 s, or at once in the shard's first minute. The wait doubles, up
    /// to 640 s, whenever that voter loses the leadership again within five minutes.
    fn yield_to_preferred(&mut self, event: Event, facts: &Facts) -> Next {
        if event == Event::Done {
            // A transfer that has failed then counts as a leadership that was lost at once.
            self.preferred.handle_leading(facts.now);
        } else if let Some(voter) = self.preferred.handle_facts(facts) {
            let run = self.table.answers(Rule::Preferred, None).get(&voter).map(|it| it.run);
            match (event, run) {
                (Event::Due, _) if facts.can_serve && voter != facts.id => {
                    return Next::Do(Action::Probe([voter].into(), ASK_TIMEOUT, Round::Small));
                }
                (Event::Probed, Some(_)) => return Next::Do(Action::FindSuccessor(vec![voter])),
                (Event::Successor(Some(_)), Some(run)) => {
                    if self.preferred.handle_ready(facts.now, run) && facts.may_stand {
                        return Next::Do(Action::HandOver(voter));
                    }
                }
                (Event::Skipped, _) => {}
                _ => self.preferred.handle_unready(),
            }
        }
        Next::Wait(timers::PREFERRED_EVERY)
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
            let is_lost =
                |&id: &u64| facts.is_live(id) && self.table.has_timed_out(Rule::Links, id);
            if facts.unheard_for < silence_max && facts.own.is_majority(is_lost) {
                self.tenure.pause = Some(Pause::CannotCommit);
                self.tenure.blocked_at = facts.committed;
                self.timers.set(Rule::Majority, facts.now + election_max);
            }
            return Next::Wait(stall_max.saturating_sub(elapsed));
        }
        // The usual gap between two heartbeats needs no earlier check.
        let silence = facts.longest_silence_in(self.timing.verdict_every..stall_max);
        if silence >= progress_every || self.stalled(facts).iter().any(|id| facts.is_live(*id)) {
            return Next::Do(Action::Probe(facts.other_voters(), silence_max, Round::Padded));
        }
        Next::Wait(progress_every - silence)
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
        if self.tenure.pause.take().is_some() {
            return Next::Wait(election_max);
        }
        let missing = self.missing_voters(facts);
        if event == Event::Probed {
            // A follower that was silent, or gets no large packets, may work with another leader.
            let may_work = |id| facts.is_live(id) && !self.table.has_reached(Rule::Majority, id);
            if facts.committed == self.tenure.blocked_at
                && facts.own.is_majority(|&id| id != facts.id && may_work(id))
            {
                self.tenure.pause = Some(Pause::CannotCommit);
            }
        } else if facts.unheard_for >= silence_max {
            self.tenure.pause = Some(Pause::Unheard);
        } else if !facts.own.is_majority(|id| !missing.contains(id)) {
            self.tenure.blocked_at = facts.committed;
            let stalled = &(&missing & &facts.other_voters()) - &self.silent_voters(facts);
            return Next::Do(Action::Probe(stalled, silence_max, Round::Padded));
        }
        let until_unheard = silence_max.saturating_sub(facts.unheard_for).max(recheck_min);
        Next::Wait(if self.tenure.pause.is_some() { election_max } else { until_unheard })
    }

    /// A leader without file descriptors keeps its majority over the connections that it has, but
    /// shuts out a voter that reconnects. So it hands over, at most every 10 s, if its node has
    /// failed to accept a connection within 2 s in which a live voter was silent.
    fn yield_without_descriptors(&mut self, event: Event, facts: &Facts) -> Next {
        match event {
            Event::Due if self.silent_voters(facts).into_iter().any(|id| facts.is_live(id)) => {
                return Next::Do(Action::CountFailedAccepts);
            }
            Event::Due => self.tenure.failed_accepts = None,
            Event::FailedAccepts(count) => {
                let before = self.tenure.failed_accepts.replace(count);
                if facts.can_serve && before.is_some_and(|before| count > before) {
                    // The next id comes first, so that two such nodes do not just take turns.
                    let mut others = Vec::from_iter(facts.other_voters());
                    others.sort_by_key(|id| id.wrapping_sub(facts.id));
                    return Next::Do(Action::FindSuccessor(others));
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
        let Facts { now, id, ref learners, .. } = *facts;
        match event {
            // Adding a learner also completes an interrupted change, and keeps the outgoing voters
            // as learners. Such a leader serves no request, and its heartbeats prevent an election.
            Event::Due if learners.contains(&id) => return Next::Do(Action::RemoveSelf),
            Event::Due if facts.can_serve && !learners.is_empty() => {
                let timeout = self.timing.silence_max;
                return Next::Do(Action::Probe(learners.clone(), timeout, Round::Small));
            }
            Event::Due => self.tenure.copied_at.clear(),
            Event::Probed => {
                let earlier = take(&mut self.tenure.copied_at);
                let gone = self.table.replies(Rule::Learners).filter(|&(id, reply)| match reply {
                    Ok(answer) if answer.is_learner || answer.is_catching_up => false,
                    Ok(_) => {
                        let since = earlier.get(&id).copied().unwrap_or(now);
                        self.tenure.copied_at.insert(id, since);
                        now.since(since) >= timers::ABANDONED_AFTER
                    }
                    Err(code) => *code == Code::UnknownService || !facts.is_live(id),
                });
                return Next::Do(Action::RemoveLearners(gone.map(|(id, _)| id).collect()));
            }
            _ => {}
        }
        Next::Wait(self.timing.silence_max)
    }
}
