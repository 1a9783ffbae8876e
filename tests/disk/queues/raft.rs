//! [`Raft`]: a write's way through the handle, the leader's queue, a link, a disk and `apply`.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use chinwag::extension::Ticket;
use chinwag::protocol::time::Instant;

use super::callers::{Model, Queues, Write};
use super::disk::Disk;
use super::events::{Events, Step};
use super::request_queue::backlog::Start;
use super::request_queue::policy::{Entered, Limit, Policy, QueuedRequest};
use super::workload::{CALLS_MAX, Cluster, Part, SHARD_WRITES_MAX};

pub(crate) struct Raft {
    cluster: Cluster,
    /// The limit of the shard or of the connection. The connection's own rules for overload are not
    /// modelled, so it has the policy of a shard.
    handle: RequestQueue,
    leader: RequestQueue,
    link_free_at: Instant,
    disk: Disk,
    /// The writes that wait for `apply`, with the times of their commits. The first one runs.
    committed: VecDeque<(usize, Instant)>,
}

impl Raft {
    pub(crate) fn new(cluster: Cluster, queues: Queues, count: usize) -> Self {
        let open_max = match cluster.part {
            Part::Shard => SHARD_WRITES_MAX,
            _ if cluster.is_remote => CALLS_MAX,
            _ => u32::MAX,
        };
        let limit = if queues == Queues::Real { Limit::Measured } else { Limit::Count(u32::MAX) };
        Self {
            cluster,
            handle: RequestQueue::new(Limit::Count(open_max), queues, count),
            leader: RequestQueue::new(limit, queues, count),
            link_free_at: Instant::ZERO,
            disk: Disk::new(cluster, Step::Replicated),
            committed: VecDeque::new(),
        }
    }

    fn apply_next(&mut self, writes: &[Write], events: &mut Events) {
        if let Some(&(number, _)) = self.committed.front() {
            self.leader.policy.backlog.handle_apply_start(events.now);
            events.push(events.now + writes[number].client.cost, Step::Applied, number);
        }
    }
}

impl Model for Raft {
    fn handle(&mut self, step: Step, number: usize, writes: &[Write], events: &mut Events) {
        let now = events.now;
        let Write { client, called_at, .. } = writes[number];
        let way = self.cluster.way();
        // As in the leader, the bytes of a lone voter do not count.
        let len = if self.cluster.voters == 1 { 0 } else { client.size as usize };
        match step {
            Step::Call => {
                self.handle.enter(number, QueuedRequest { len, timeout: client.timeout }, events);
            }
            Step::Answer => self.handle.end(number, len),
            Step::GiveUp => {
                self.handle.give_up(number, now);
                self.handle.end(number, len);
                events.push(now + way, Step::Cancel, number);
            }
            Step::Arrive => {
                let timeout = (called_at + client.timeout + way).since(now);
                self.leader.enter(number, QueuedRequest { len, timeout }, events);
            }
            Step::Cancel => {
                self.leader.give_up(number, now);
                if self.leader.starts[number].is_none() {
                    self.leader.end(number, len);
                }
            }
            Step::Replicate => self.disk.push(number, Duration::ZERO, events),
            Step::Replicated => {
                for saved in self.disk.advance(events) {
                    events.push(now + self.cluster.commit_trip(), Step::Commit, saved);
                }
            }
            Step::Commit => {
                self.committed.push_back((number, now));
                if self.committed.len() == 1 {
                    self.apply_next(writes, events);
                }
            }
            Step::Applied => {
                let (_, committed_at) = self.committed.pop_front().expect("it has run");
                let start = self.leader.starts[number].expect("it has begun");
                self.leader.policy.backlog.handle_apply_end(now);
                self.apply_next(writes, events);
                self.leader.policy.backlog.handle_write(start, committed_at, now);
                self.leader.end(number, len);
                events.push(now + way, Step::Answer, number);
            }
            _ => {}
        }
        // The queues see none of these steps.
        if let Step::Replicate | Step::Replicated | Step::Commit = step {
            return;
        }
        while let Some(begun) = self.handle.poll(now) {
            events.push(now + way, Step::Arrive, begun);
        }
        while let Some(begun) = self.leader.poll(now) {
            let time = self.cluster.link_time(writes[begun].client.size);
            self.link_free_at = self.link_free_at.max(now) + time;
            events.push(self.link_free_at, Step::Replicate, begun);
        }
    }
}

/// A [`Policy`], and its requests by the numbers of their writes.
struct RequestQueue {
    policy: Policy,
    queues: Queues,
    /// The tickets of the requests that have not ended.
    tickets: Vec<Option<Ticket>>,
    starts: Vec<Option<Start>>,
    waiting: BTreeMap<Ticket, usize>,
    /// A request that has just begun without a wait.
    begun: Option<(Ticket, Start)>,
}

impl RequestQueue {
    fn new(limit: Limit, queues: Queues, count: usize) -> Self {
        Self {
            policy: Policy::new(limit),
            queues,
            tickets: vec![None; count],
            starts: vec![None; count],
            waiting: BTreeMap::new(),
            begun: None,
        }
    }

    fn enter(&mut self, number: usize, request: QueuedRequest, events: &mut Events) {
        let (ticket, entered) = self.policy.enter(request, events.now);
        self.tickets[number] = Some(ticket);
        self.waiting.insert(ticket, number);
        match entered {
            Entered::Begun(start) => self.begun = Some((ticket, start)),
            Entered::Waiting { poll_at } => events.push(poll_at, Step::Poll, number),
        }
    }

    fn give_up(&mut self, number: usize, now: Instant) {
        if let Some(ticket) = self.tickets[number]
            && self.queues == Queues::Real
        {
            self.policy.handle_loss(ticket, now);
        }
    }

    fn end(&mut self, number: usize, len: usize) {
        if let Some(ticket) = self.tickets[number].take() {
            self.waiting.remove(&ticket);
            self.policy.handle_end(ticket, len);
        }
    }

    fn poll(&mut self, now: Instant) -> Option<usize> {
        let (ticket, start) = self.begun.take().or_else(|| self.policy.poll_start(now))?;
        if self.queues == Queues::Reference {
            assert_eq!(self.waiting.keys().next(), Some(&ticket), "the reference keeps the order");
        }
        let number = self.waiting.remove(&ticket).expect("order: no cancelled write begins");
        self.starts[number] = Some(start);
        Some(number)
    }
}
