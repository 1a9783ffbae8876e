//! [`Policy`]: the state machine that decides when the requests in a queue begin.
//!
//! A [`Queue`] decides which request is next, and a [`Limit`] whether there is room for it. After
//! each input, the owner calls [`Policy::poll_start`] until it returns `None`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chinwag::extension::{Queue, Ticket};
use chinwag::protocol::time::Instant;

use super::backlog::{Backlog, Demand, Load, Start, step_time_max};

/// The bound on the requests that run at once.
#[derive(Clone, Copy)]
pub(crate) enum Limit {
    Count(u32),
    /// As many as the measurements of the [`Backlog`] allow.
    Measured,
}

#[derive(Clone, Copy)]
pub(crate) struct QueuedRequest {
    /// The size in bytes.
    pub(crate) len: usize,
    /// The time from the arrival to the deadline.
    pub(crate) timeout: Duration,
}

/// The outcome of [`Policy::enter`].
pub(crate) enum Entered {
    Begun(Start),
    /// The owner must also poll at `poll_at`, if the request still waits then.
    Waiting {
        poll_at: Instant,
    },
}

pub(crate) struct Policy {
    limit: Limit,
    pub(crate) backlog: Backlog,
    load: Load,
    queue: Queue,
    waiting: BTreeMap<Ticket, QueuedRequest>,
    /// The timeouts of the waiting requests.
    timeouts: BTreeSet<(Duration, Ticket)>,
}

impl Policy {
    pub(crate) fn new(limit: Limit) -> Self {
        Self {
            limit,
            backlog: Backlog::default(),
            load: Load::default(),
            queue: Queue::default(),
            waiting: BTreeMap::new(),
            timeouts: BTreeSet::new(),
        }
    }

    /// Begins a new request at once, or puts it into the queue.
    pub(crate) fn enter(&mut self, request: QueuedRequest, now: Instant) -> (Ticket, Entered) {
        // The cost of a command is unknown, so all places have one size.
        let ticket = self.queue.ticket(1, now);

        // Only the queue may let a request overtake those that wait.
        if self.queue.is_empty() && self.has_room_for(request, now) {
            return (ticket, Entered::Begun(self.begin(request, now)));
        }

        self.queue.push(ticket, Vec::new());
        self.waiting.insert(ticket, request);
        self.timeouts.insert((request.timeout, ticket));
        (ticket, Entered::Waiting { poll_at: now + step_time_max(request.timeout) })
    }

    /// Records that a caller has given up. A request that has begun still needs its `handle_end`.
    pub(crate) fn handle_loss(&mut self, ticket: Ticket, now: Instant) {
        self.queue.handle_loss(ticket, now);
    }

    /// Removes a waiting request, or frees the room of one of `len` bytes that has begun.
    pub(crate) fn handle_end(&mut self, ticket: Ticket, len: usize) {
        if let Some(request) = self.waiting.remove(&ticket) {
            self.timeouts.remove(&(request.timeout, ticket));
            self.queue.remove(ticket);
        } else {
            self.load.count -= 1;
            self.load.len -= len;
        }
    }

    /// Returns a waiting request that begins now.
    pub(crate) fn poll_start(&mut self, now: Instant) -> Option<(Ticket, Start)> {
        let ticket = self.queue.poll_next(now)?;
        let request = self.waiting[&ticket];
        if !self.has_room_for(request, now) {
            return None;
        }

        self.queue.begin(ticket);
        self.waiting.remove(&ticket);
        self.timeouts.remove(&(request.timeout, ticket));
        Some((ticket, self.begin(request, now)))
    }

    fn has_room_for(&mut self, request: QueuedRequest, now: Instant) -> bool {
        match self.limit {
            Limit::Count(count_max) => self.load.count < count_max,
            // A lone request always begins. Otherwise bad measurements could never be replaced.
            Limit::Measured if self.load.count == 0 => true,
            Limit::Measured => {
                let demand = self.demand(request, now);
                self.backlog.has_room(self.load, demand, now)
            }
        }
    }

    /// Returns the times of the waiting requests, of which `next` would begin first.
    fn demand(&self, next: QueuedRequest, now: Instant) -> Demand {
        let timeout_min = self.timeouts.first().map(|&(timeout, _)| timeout);
        let oldest_since = self.queue.oldest().map(|ticket| ticket.since);
        Demand {
            timeout: next.timeout,
            timeout_min: timeout_min.unwrap_or(next.timeout),
            waited_max: now.since(oldest_since.unwrap_or(now)),
            patience: self.queue.patience(now),
        }
    }

    /// Adds `request` to the load.
    const fn begin(&mut self, request: QueuedRequest, now: Instant) -> Start {
        self.load.count += 1;
        self.load.len += request.len;
        self.backlog.start(self.load, now)
    }
}
