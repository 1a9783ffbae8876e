//! [`Group`]: the real machines on a model of openraft, its links and its disks.
//!
//! The model holds no elections. Its leader changes only by a hand-over or by [`Group::elect`].

use std::collections::BTreeMap;
use std::time::Duration;

use chinwag::Code;
use chinwag::protocol::rng::Rng;
use chinwag::protocol::time::Instant;

use super::super::facts::{Facts, Follower};
use super::super::messages::{Action, Event, ProbeKind, Unready};
use super::super::table::ProbeReply;
use super::super::timers::Rule;
use super::super::{Leadership, Pause, Timing};
use super::{millis, secs};
use crate::replicated::wire::{Activity, Ballot, Ids, Position, ProbeAnswer, Progress};

const TICK: Duration = millis(50);
/// The sync time of a disk that hangs.
pub(super) const HUNG: Duration = Duration::MAX;

pub(super) struct Group {
    pub(super) rng: Rng,
    pub(super) now: Instant,
    pub(super) nodes: BTreeMap<u64, Node>,
    pub(super) voters: Ids,
    pub(super) learners: Ids,
    pub(super) leader: Ballot,
    pub(super) is_busy: bool,
    /// The actions that have ended.
    pub(super) actions: Vec<Asked>,
    shard: Option<u64>,
    round_trip: Duration,
    last: u64,
    committed: u64,
}

pub(super) struct Asked {
    pub(super) at: Instant,
    pub(super) by: u64,
    pub(super) action: Action,
}

#[derive(Default)]
pub(super) struct Node {
    pub(super) machine: Leadership,
    pub(super) unready: Option<Unready>,
    pub(super) link: Link,
    pub(super) sync_time: Duration,
    pub(super) run: u64,
    pub(super) is_learner: bool,
    pub(super) is_leaving: bool,
    pub(super) lacks_descriptors: bool,
    running: BTreeMap<Rule, Asked>,
    /// The start of the disk's running transaction, and its last entry.
    syncing: Option<(Instant, u64)>,
    saved: u64,
    transactions: u64,
    answered: Instant,
}

impl Node {
    pub(super) fn runs(&self, rule: Rule) -> bool {
        self.running.contains_key(&rule)
    }
}

/// The state of a follower's link to the leader.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) enum Link {
    #[default]
    Up,
    /// It is occupied by a long snapshot.
    Transferring,
    SmallPacketsOnly,
    Cut,
    /// The follower's host is lost, and gossip knows.
    Dead,
}

impl Group {
    /// Starts three or five voters, whose ids count from 1. A shard begins with another leader than
    /// its preferred voter, which is node 1 for shard 0.
    pub(super) fn start(seed: u64, shard: Option<u64>) -> Self {
        let mut rng = Rng::new(seed);
        let count = 3 + 2 * (seed % 2);
        let mut group = Self {
            now: Instant::ZERO + secs(1),
            nodes: BTreeMap::new(),
            voters: (1..=count).collect(),
            learners: Ids::new(),
            leader: Ballot { term: 1, node: 2 + rng.below_u64(count - 1) },
            is_busy: true,
            actions: Vec::new(),
            shard,
            round_trip: millis(rng.below_u64(300)),
            last: 0,
            committed: 0,
            rng,
        };
        (1..=count).for_each(|id| group.add_node(id));
        group
    }

    pub(super) fn add_node(&mut self, id: u64) {
        let machine = Leadership::new(Timing::new(secs(1)));
        let sync_time = millis(self.rng.below_u64(250));
        self.nodes.insert(id, Node { machine, sync_time, answered: self.now, ..Node::default() });
        let facts = self.facts(id);
        self.node(id).machine.start(&facts);
    }

    pub(super) fn node(&mut self, id: u64) -> &mut Node {
        self.nodes.get_mut(&id).expect("it was added")
    }

    /// Returns `count` random voters that do not lead.
    pub(super) fn followers(&mut self, count: usize) -> Vec<u64> {
        let mut others = Vec::from_iter(&self.voters - &[self.leader.node].into());
        (0..count).map(|_| others.swap_remove(self.rng.index(others.len()))).collect()
    }

    pub(super) fn pause(&self) -> Option<Pause> {
        self.nodes[&self.leader.node].machine.pause()
    }

    pub(super) fn elect(&mut self, node: u64) {
        self.leader = Ballot { term: self.leader.term + 1, node };
        self.nodes.values_mut().for_each(|node| node.machine.handle_change(self.now));
    }

    pub(super) fn run(&mut self, time: Duration) {
        self.until(time, |_| false);
    }

    /// Runs for at most `time_max`, and returns the time after which `holds` was first true.
    pub(super) fn until(
        &mut self,
        time_max: Duration,
        holds: impl Fn(&Self) -> bool,
    ) -> Option<Duration> {
        let began = self.now;
        while self.now.since(began) < time_max {
            self.now = self.now + TICK;
            self.replicate();
            Ids::from_iter(self.nodes.keys().copied()).into_iter().for_each(|id| self.drive(id));
            if holds(self) {
                return Some(self.now.since(began));
            }
        }
        None
    }

    fn replicate(&mut self) {
        let sends = self.pause() != Some(Pause::CannotCommit);
        self.last += u64::from(self.is_busy && self.pause().is_none());
        for (id, node) in &mut self.nodes {
            let is_called = sends && (self.voters.contains(id) || self.learners.contains(id));
            if *id == self.leader.node {
                node.answered = self.now;
            } else if is_called && !matches!(node.link, Link::Cut | Link::Dead) {
                node.answered = self.now - self.round_trip;
                node.machine.handle_leader_heard(self.now);
            }
            let synced =
                node.syncing.take_if(|(began, _)| self.now.since(*began) >= node.sync_time);
            node.saved = synced.map_or(node.saved, |(_, last)| last);
            let gets_entries = is_called && node.link == Link::Up && node.saved < self.last;
            if gets_entries && node.syncing.is_none() {
                node.syncing = Some((self.now, self.last));
                node.transactions += 1;
            }
        }
        self.committed = self.committed.max(self.of_majority(|node| node.saved));
    }

    /// Returns the greatest value that a majority of the voters has reached.
    fn of_majority<T: Ord + Copy + Default>(&self, value: impl Fn(&Node) -> T) -> T {
        let values =
            self.voters.iter().map(|id| self.nodes.get(id).map(&value).unwrap_or_default());
        let mut values = Vec::from_iter(values);
        values.sort();
        values[(values.len() - 1) / 2]
    }

    /// Calls the machine of `id` at the moments at which the real driver does.
    fn drive(&mut self, id: u64) {
        for (rule, asked) in std::mem::take(&mut self.node(id).running) {
            if self.nodes[&id].running.contains_key(&rule) {
                continue;
            }
            if let Some(event) = self.try_to_end(rule, &asked) {
                self.actions.push(asked);
                self.handle(id, Some((rule, event)));
            } else {
                self.node(id).running.insert(rule, asked);
            }
        }
        let machine = &self.nodes[&id].machine;
        if machine.poll_timeout() <= self.now || machine.pause().is_some() {
            self.handle(id, None);
        }
    }

    fn handle(&mut self, id: u64, ended: Option<(Rule, Event)>) {
        let facts = self.facts(id);
        let node = self.node(id);
        for (rule, action) in node.machine.handle(&facts, ended) {
            node.running.insert(rule, Asked { at: facts.now, by: id, action });
        }
        assert!(node.machine.poll_timeout() > facts.now, "the driver would spin");
        if let Some(verdict) = node.machine.poll_verdict() {
            node.unready = verdict.unready;
        }
    }

    fn try_to_end(&mut self, rule: Rule, &Asked { at, by, ref action }: &Asked) -> Option<Event> {
        let now = self.now;
        let node = &self.nodes[&by];
        match action {
            Action::AwaitEntry(entry) => {
                return (node.saved.min(self.committed) >= entry.index).then_some(Event::Done);
            }
            Action::CountFailedAccepts => {
                let count = if node.lacks_descriptors { now.as_nanos() } else { 0 };
                return Some(Event::FailedAccepts(count));
            }
            _ if now.since(at) < self.round_trip => return None,
            Action::Probe(ids, timeout, round) => {
                let replies = Vec::from_iter(ids.iter().map(|id| self.reply(by, *id, *round)));
                if replies.iter().any(Result::is_err) && now.since(at) < *timeout {
                    return None;
                }
                for (id, reply) in ids.iter().zip(replies) {
                    self.node(by).machine.table.handle_reply(now, rule, *id, reply);
                }
                return Some(Event::Probed);
            }
            Action::FindSuccessor(voters) => {
                let mut voters = voters.iter().map(|id| (*id, &self.nodes[id]));
                let ready =
                    voters.find(|(_, node)| node.link == Link::Up && node.sync_time != HUNG);
                return Some(Event::Successor(ready.map(|(id, _)| id)));
            }
            Action::HandOver(successor) => self.elect(*successor),
            Action::JoinAsLearner(_) => _ = self.learners.insert(by),
            Action::RemoveLearners(ids) => self.learners = &self.learners - ids,
            Action::RemoveSelf => _ = self.learners.remove(&by),
        }
        Some(Event::Done)
    }

    fn reply(&self, from: u64, to: u64, round: ProbeKind) -> ProbeReply {
        let is_lost = [from, to].iter().any(|id| match self.nodes[id].link {
            Link::Up | Link::Transferring => false,
            Link::SmallPacketsOnly => round == ProbeKind::Padded,
            Link::Cut | Link::Dead => true,
        });
        if is_lost { Err(Code::DeadlineExceeded) } else { Ok(self.answer(to)) }
    }

    fn answer(&self, id: u64) -> ProbeAnswer {
        let node = &self.nodes[&id];
        let leads = id == self.leader.node && node.machine.pause().is_none();
        let last = entry(if leads { self.last } else { node.saved });
        let received_len = if node.link == Link::Transferring { self.now.as_nanos() } else { 0 };
        ProbeAnswer {
            run: node.run,
            leads,
            voters: vec![self.voters.clone()],
            progress: Some(Progress { vote: self.leader, last, ..Progress::default() }),
            is_catching_up: !leads && !node.machine.is_caught_up(self.now),
            is_learner: node.is_learner,
            activity: Some(Activity { transactions: node.transactions, received_len }),
            lag: self.of_majority(|node| node.sync_time).checked_mul(2).unwrap_or_default(),
            ..ProbeAnswer::default()
        }
    }

    fn facts(&self, id: u64) -> Facts {
        let node = &self.nodes[&id];
        let is_elected = id == self.leader.node;
        let since_quorum_ack = self.now.since(self.of_majority(|node| node.answered));
        let mut followers = BTreeMap::new();
        for (other, peer) in &self.nodes {
            let gets_log = self.voters.contains(other) || self.learners.contains(other);
            if is_elected && *other != id && gets_log {
                let follower = Follower {
                    silence: self.now.since(peer.answered),
                    confirmed: entry(peer.saved),
                    lacks_entries: peer.saved < self.last,
                    is_live: peer.link != Link::Dead,
                };
                followers.insert(*other, follower);
            }
        }
        Facts {
            now: self.now,
            id,
            shard: self.shard,
            own: self.answer(id),
            leader: Some(self.leader),
            elected_with: is_elected.then_some(self.leader),
            can_serve: is_elected && self.voters.contains(&id) && since_quorum_ack < secs(2),
            since_quorum_ack,
            committed: entry(self.committed),
            followers,
            learners: self.learners.clone(),
            may_campaign: !node.is_leaving,
            is_disk_hung: node.syncing.is_some_and(|(began, _)| self.now.since(began) >= secs(5)),
            ..Facts::default()
        }
    }
}

fn entry(index: u64) -> Option<Position> {
    Some(Position { index, ..Position::default() })
}
