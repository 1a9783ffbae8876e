//! [`Policy`]: the state machine that decides when the users' writes begin (PROTOCOL.md §6.1.7).
//!
//! A write *waits*, then *begins*, then gets its versions and reaches the storage, and *ends*. A
//! [`Queue`] decides which write is next, by the *tickets* that give each write's size and time of
//! arrival. The [`WriteWindow`] decides how many bytes may have begun. After each input, the owner
//! calls [`Policy::poll_start`] until it returns `None`.
//!
//! Under overload, the queue lets new writes go first, because the oldest callers are about to give
//! up. Suppose that a put of `k` waits on A, and a second put of `k` overtakes it. The first put
//! would get the greater version, and replace the second.
//!
//! So a write that has waited holds back the later writes of its keys until it has its versions, or
//! is cancelled. And a write begins only if it fits into the window, or no other has begun.
//!
//! - The *patience* is the time after which callers have recently given up.
//! - A *background batch* is one of replication or of an exchange, for which no user waits. Such
//!   batches are kept small while the storage is *busy*, which it is for `timeout` after a long
//!   call.
//!
//! The [glossary](crate::glossary) defines the other terms.

use std::time::Duration;

use chinwag::extension::{Queue, Ticket};
use chinwag::protocol::time::Instant;

use super::window::{Completion, Sample, WriteWindow};
use crate::model::limits::{BATCH_MAX, DOCUMENT_LEN_MIN};

/// The number of documents that a background batch may have however small the window is.
const BACKGROUND_BATCH_MIN: usize = 8;

/// The largest factor by which a background batch may exceed the previous one. A quick batch proves
/// little, because its receiver may have had the documents already.
const BACKGROUND_GROWTH_MAX: usize = 4;

/// A call makes the storage busy if it takes `timeout` divided by this number, or longer.
const BUSY_DIVISOR: u32 = 64;

pub(crate) struct Policy {
    timeout: Duration,
    window: WriteWindow,
    /// The waiting writes. The size of a ticket is in bytes.
    queue: Queue,
    /// The bytes of the writes that have begun.
    load: usize,
    /// The part of `load` that has reached the storage.
    storing: usize,
    /// The time until which the storage counts as busy, after its latest long call.
    busy_until: Instant,
}

/// The record of a write that has begun.
#[derive(Clone, Copy)]
pub(crate) struct Start {
    pub(crate) ticket: Ticket,
    at: Instant,
    /// The bytes of this write and of those ahead of it at the storage, or `None` until the write
    /// has its versions.
    load: Option<usize>,
}

/// A batch for which no user has waited, and which its receiver has stored.
#[derive(Clone, Copy, Default)]
pub(crate) struct BackgroundBatch {
    /// The number of its documents.
    pub(crate) count: usize,
    pub(crate) took: Duration,
}

impl Policy {
    pub(crate) fn new(timeout: Duration) -> Self {
        Self {
            timeout,
            window: WriteWindow::new(timeout),
            queue: Queue::default(),
            load: 0,
            storing: 0,
            busy_until: Instant::ZERO,
        }
    }

    /// Adds a write of `len` bytes. Returns its ticket, and its start if it begins at once. `keys`
    /// are the hashes of its keys, and are read only if the write must wait.
    pub(crate) fn enter(
        &mut self,
        len: usize,
        keys: &mut dyn Iterator<Item = u64>,
        now: Instant,
    ) -> (Ticket, Option<Start>) {
        let ticket = self.queue.ticket(len, now);
        // No write waits, so this one overtakes none.
        if self.queue.is_empty() && self.has_room_for(ticket) {
            return (ticket, Some(self.begin(ticket, now)));
        }

        self.queue.push(ticket, keys.collect());
        (ticket, None)
    }

    /// Removes a write that waits.
    pub(crate) fn cancel(&mut self, ticket: Ticket) {
        self.queue.remove(ticket);
    }

    /// Records that a write has its versions, so that later writes of its keys may begin.
    pub(crate) fn handle_versions(&mut self, start: &mut Start) {
        self.queue.remove(start.ticket);
        self.storing += start.ticket.size;
        start.load = Some(self.storing);
    }

    /// Records that a caller has given up, at whichever step of its write.
    pub(crate) fn handle_loss(&mut self, ticket: Ticket, now: Instant) {
        self.queue.handle_loss(ticket, now);
    }

    /// Records a write that was stored, and so shows the speed of the storage.
    pub(crate) fn handle_stored(&mut self, start: Start, now: Instant) {
        let Some(load) = start.load else { return };

        // If no write was ahead of this one, a smaller window would not have made it faster.
        let is_smallest = load == start.ticket.size;
        let waited = start.at.since(start.ticket.since);
        let sample = Sample { waited, took: now.since(start.at), load, is_smallest };
        self.window.handle_write(sample, self.queue.patience(now));
    }

    /// Frees the room of a write that has begun.
    pub(crate) fn handle_end(&mut self, start: Start) {
        match start.load {
            Some(_) => self.storing -= start.ticket.size,
            // The write got no versions, so it still holds back later writes of its keys.
            None => self.queue.remove(start.ticket),
        }
        self.load -= start.ticket.size;
    }

    /// Records a completed call of the storage. A long one makes the storage busy for `timeout`.
    pub(crate) fn handle_completion(&mut self, completion: Completion, now: Instant) {
        self.window.handle_completion(completion, now);
        if completion.took >= self.timeout / BUSY_DIVISOR {
            self.busy_until = now + self.timeout;
        }
    }

    /// Records a peer's write, which keeps the window up to date while no user writes. `load` is
    /// the bytes of all writes that were running when this one began, its own included.
    pub(crate) fn handle_write_of_peer(&mut self, load: usize, took: Duration) {
        // While users write, their own writes measure the storage.
        if self.load == 0 {
            let is_smallest = self.window.len() <= BACKGROUND_BATCH_MIN * DOCUMENT_LEN_MIN;
            let sample = Sample { waited: Duration::ZERO, took, load, is_smallest };
            self.window.handle_write(sample, None);
        }
    }

    /// Returns a waiting write that begins now.
    pub(crate) fn poll_start(&mut self, now: Instant) -> Option<Start> {
        let ticket = self.queue.poll_next(now)?;
        if !self.has_room_for(ticket) {
            return None;
        }

        self.queue.begin(ticket);
        Some(self.begin(ticket, now))
    }

    /// Returns the most documents in the background batch that follows `previous`. While the
    /// storage is busy, a full one could delay the users' writes, here or on a peer with a similar
    /// disk. A light load never grows the window, so the batches also grow by their own times.
    pub(crate) fn background_batch_max(&self, previous: BackgroundBatch, now: Instant) -> usize {
        // No recent call was long, so even a full batch is unlikely to delay a user.
        if now >= self.busy_until {
            return BATCH_MAX;
        }

        // The previous batch proves a speed, but only for a batch of a similar size.
        let previous_len = previous.count * DOCUMENT_LEN_MIN;
        let proven = self.window.len_at_speed(previous_len, previous.took);
        let len = proven.min(BACKGROUND_GROWTH_MAX * previous_len).max(self.window.len());
        (len / DOCUMENT_LEN_MIN).clamp(BACKGROUND_BATCH_MIN, BATCH_MAX)
    }

    /// Returns whether the write fits into the window. One write always does, however large.
    const fn has_room_for(&self, ticket: Ticket) -> bool {
        self.load == 0 || self.load + ticket.size <= self.window.len()
    }

    const fn begin(&mut self, ticket: Ticket, now: Instant) -> Start {
        self.load += ticket.size;
        Start { ticket, at: now, load: None }
    }
}
