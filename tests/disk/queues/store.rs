//! [`Store`]: a write's way through a replica's queue, its disk, and the disk of a peer. It also
//! checks the order of each key's writes.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use chinwag::extension::Ticket;
use chinwag::protocol::rng::mix;
use chinwag::protocol::time::Instant;

use super::callers::{Model, Queues, Write};
use super::disk::Disk;
use super::events::{Events, Step};
use super::queue::policy::{Policy, Start};
use super::queue::window::{Completion, LEN_MAX};
use super::workload::{Client, Cluster};
use crate::model::limits::DOCUMENT_LEN_MIN;

/// The store's default `timeout`.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) struct Store {
    cluster: Cluster,
    queues: Queues,
    policy: Policy,
    tickets: Vec<Option<Ticket>>,
    starts: Vec<Option<(Start, Instant)>>,
    waiting: BTreeMap<Ticket, usize>,
    /// For each shared key, the write that has last chosen a version.
    latest: BTreeMap<u64, Ticket>,
    /// The waiting writes of the reference, and the bytes that it is storing.
    in_order: VecDeque<usize>,
    load: usize,
    disk: Disk,
    peer_disk: Disk,
    /// The times until which the peer may answer.
    deadlines: Vec<Instant>,
}

impl Store {
    pub(crate) fn new(cluster: Cluster, queues: Queues, count: usize) -> Self {
        Self {
            cluster,
            queues,
            policy: Policy::new(TIMEOUT),
            tickets: vec![None; count],
            starts: vec![None; count],
            waiting: BTreeMap::new(),
            latest: BTreeMap::new(),
            in_order: VecDeque::new(),
            load: 0,
            deadlines: vec![Instant::ZERO; count],
            disk: Disk::new(cluster, Step::Stored),
            peer_disk: Disk::new(cluster, Step::Replicated),
        }
    }

    fn enter(&mut self, number: usize, client: Client, events: &mut Events) {
        let (ticket, start) = self.policy.enter(len(client), &mut keys(number, client), events.now);
        self.tickets[number] = Some(ticket);
        if let Some(start) = start {
            self.starts[number] = Some((start, events.now));
            self.store(number, client, events);
        } else {
            self.waiting.insert(ticket, number);
        }
    }

    fn store(&mut self, number: usize, client: Client, events: &mut Events) {
        if let Some((start, _)) = &mut self.starts[number] {
            let ticket = start.ticket;
            for key in keys(number, client) {
                let previous = self.latest.insert(key, ticket);
                assert!(previous <= Some(ticket), "order: {previous:?} has overtaken {ticket:?}");
            }
            self.policy.handle_versions(start);
        }
        self.disk.push(number, client.cost, events);
    }

    fn end_transaction(&mut self, writes: &[Write], events: &mut Events) {
        let now = events.now;
        let mut transaction = now.since(self.disk.began);
        let saved = self.disk.advance(events);
        let calls = u32::try_from(saved.len()).expect("few");
        for number in saved {
            self.deadlines[number] = now + TIMEOUT;
            events.push(now + self.cluster.round_trip, Step::Replicate, number);
            let Some((start, began)) = self.starts[number] else {
                self.load -= len(*writes[number].client);
                continue;
            };
            // The replica sees the whole transaction only in its first call.
            let transaction = std::mem::take(&mut transaction);
            let completion = Completion {
                took: now.since(began),
                transaction,
                calls,
                keys: writes[number].client.size as usize,
            };
            self.policy.handle_completion(completion, now);
            self.policy.handle_stored(start, now);
            self.policy.handle_end(start);
            self.admit(events);
        }
    }

    fn admit(&mut self, events: &mut Events) {
        while let Some(start) = self.policy.poll_start(events.now) {
            let number = self.waiting.remove(&start.ticket);
            let number = number.expect("order: no cancelled write begins");
            self.starts[number] = Some((start, events.now));
            // The tasks of waiting writes wake in any order.
            let delay = Duration::from_nanos(mix(number as u64) % 1_000);
            events.push(events.now + delay, Step::Store, number);
        }
    }
}

impl Model for Store {
    fn handle(&mut self, step: Step, number: usize, writes: &[Write], events: &mut Events) {
        let client = *writes[number].client;
        match step {
            Step::Call if self.queues == Queues::Real => self.enter(number, client, events),
            Step::Call => self.in_order.push_back(number),
            Step::Store => self.store(number, client, events),
            Step::GiveUp => {
                let Some(ticket) = self.tickets[number] else { return };
                self.policy.handle_loss(ticket, events.now);
                if self.waiting.remove(&ticket).is_some() {
                    self.policy.cancel(ticket);
                }
            }
            Step::Stored => self.end_transaction(writes, events),
            Step::Replicate => self.peer_disk.push(number, client.cost, events),
            Step::Replicated => {
                for saved in self.peer_disk.advance(events) {
                    let is_late = events.now > self.deadlines[saved];
                    events.push(events.now, if is_late { Step::Fail } else { Step::Answer }, saved);
                }
            }
            _ => {}
        }
        self.admit(events);
        while let Some(&next) = self.in_order.front()
            && self.load + len(*writes[next].client) <= LEN_MAX
        {
            self.in_order.pop_front();
            self.load += len(*writes[next].client);
            self.store(next, *writes[next].client, events);
        }
    }
}

const fn len(client: Client) -> usize {
    client.size as usize * DOCUMENT_LEN_MIN
}

/// Returns the keys that a write shares with others: up to three of its batch.
fn keys(number: usize, client: Client) -> impl Iterator<Item = u64> {
    (0..client.size.min(3)).filter_map(move |nth| {
        Some(mix(3 * number as u64 + u64::from(nth)) % u64::from(client.shared_keys?))
    })
}
