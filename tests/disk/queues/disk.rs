//! [`Disk`]: saves all writes that arrive during one transaction in the next.

use std::time::Duration;

use chinwag::protocol::time::Instant;

use super::events::{Events, Step};
use super::workload::Cluster;

pub(crate) struct Disk {
    cluster: Cluster,
    /// The step that ends a transaction.
    end: Step,
    running: Vec<usize>,
    next: Vec<usize>,
    /// The time that the writes of `next` add to its sync.
    next_cost: Duration,
    pub(crate) began: Instant,
}

impl Disk {
    pub(crate) const fn new(cluster: Cluster, end: Step) -> Self {
        Self {
            cluster,
            end,
            running: Vec::new(),
            next: Vec::new(),
            next_cost: Duration::ZERO,
            began: Instant::ZERO,
        }
    }

    pub(crate) fn push(&mut self, write: usize, cost: Duration, events: &mut Events) {
        self.next.push(write);
        self.next_cost += cost;
        if self.running.is_empty() {
            self.advance(events);
        }
    }

    /// Returns the writes of the transaction that has ended, and begins the next one.
    pub(crate) fn advance(&mut self, events: &mut Events) -> Vec<usize> {
        let saved = std::mem::replace(&mut self.running, std::mem::take(&mut self.next));
        if let Some(&first) = self.running.first() {
            self.began = events.now;
            let stall_at = Instant::ZERO + self.cluster.stall_at;
            let stall = stall_at..stall_at + self.cluster.stall;
            let start = if stall.contains(&events.now) { stall.end } else { events.now };
            let cost = std::mem::take(&mut self.next_cost);
            events.push(start + self.cluster.sync + cost, self.end, first);
        }
        saved
    }
}
