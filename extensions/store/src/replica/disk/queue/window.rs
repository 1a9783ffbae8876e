//! [`WriteWindow`]: how many bytes of its users' writes a replica gives to its storage at once
//! (PROTOCOL.md §6.1.7).
//!
//! A write that has begun cannot be dropped, and delays the writes of peers. Suppose that A's disk
//! needs 10 ms for each key, and A gives it 1,000 keys. A write from B then waits for 10 s, and
//! times out. So the window should hold only what the storage saves in a short time, the *target*.
//!
//! A fixed time fails on another disk. Suppose that each sync takes a second, and keys cost
//! nothing. Every write would miss the target, and the window would shrink to one write for each
//! sync, although that makes no write faster.
//!
//! So a write is *late* only if it takes longer than the target plus two or three times the
//! *latency*, the part of its time that a smaller window would not shorten. Like a congestion
//! window, the size follows the measured speed. A late write sets it to the bytes that would have
//! been in time, and any other write can only raise it.
//!
//! - A *transaction* is a set of calls that the storage completes together. Its *sync* is the fixed
//!   time that it takes to become durable, however few keys it has.
//! - The *load* of one write is its bytes and those of the writes ahead of it.
//! - Shrinking is *futile* if the late write's load was already as small as it can be.
//!
//! The [glossary](crate::glossary) defines the other terms.

use std::time::Duration;

use chinwag::protocol::time::Instant;

use super::costs::{Costs, TimedKeys, Transactions};
use crate::model::limits::{DOCUMENT_LEN_MIN, TAKEN_LEN_MAX};

/// The size before any write was measured. It is small, because all replicas may begin a burst at
/// once. On a fast disk, the first write raises it.
const LEN_FIRST: usize = 16 * DOCUMENT_LEN_MIN;

/// The time that a key is assumed to take once the disk has suddenly become slow, and the largest
/// window that follows from this guess. Growing by measurement alone would take a slow sync for
/// each step.
const KEY_TIME_ASSUMED: Duration = Duration::from_millis(10);
const LEN_ASSUMED_MAX: usize = 512 * DOCUMENT_LEN_MIN;

/// The largest size. The rest of `TAKEN_LEN_MAX` is for the writes of peers.
pub(crate) const LEN_MAX: usize = TAKEN_LEN_MAX / 3;

/// The disk counts as suddenly slower if a transaction's time per call exceeds the slowest recent
/// call by this factor. A burst also makes a transaction longer, but not its time per call.
const SUDDEN: u32 = 4;

/// The number of late writes in a row, each of the smallest load, that shows a higher latency.
const FUTILE_MAX: u32 = 3;

/// The time of a write, in syncs, at which its two syncs take only a tenth of it.
const SYNCS_MAX: u32 = 20;

pub(super) struct WriteWindow {
    /// The time that a peer with a similar disk may need for a write.
    peer_time_max: Duration,
    /// The size, in bytes.
    len: usize,
    /// The time that a write may spend behind others in a storage without latency.
    target: Duration,
    /// The time of a transaction that a smaller window would not shorten.
    latency: Duration,
    /// The time of the slowest recent call of the storage.
    slowest: Duration,
    /// The time from which a faster call replaces `slowest`.
    slowest_until: Instant,
    /// The number of late writes in a row that had the smallest load.
    futile: u32,
    transactions: Transactions,
    /// The time of a transaction without documents, as far as it is proven.
    sync: Duration,
}

/// The times of a call of the storage that has completed.
#[derive(Clone, Copy)]
pub(crate) struct Completion {
    pub(crate) took: Duration,
    /// The last part of `took`, in which no other call has completed.
    pub(crate) transaction: Duration,
    /// The number of calls that may have shared that transaction.
    pub(crate) calls: u32,
    /// The number of keys that the call has written.
    pub(crate) keys: usize,
}

/// A write of documents that has succeeded.
#[derive(Clone, Copy)]
pub(super) struct Sample {
    /// The time in the queue, and the time after it.
    pub(super) waited: Duration,
    pub(super) took: Duration,
    /// The bytes of the write, and of those that were ahead of it.
    pub(super) load: usize,
    /// Whether no window would have made `load` smaller.
    pub(super) is_smallest: bool,
}

impl WriteWindow {
    pub(super) fn new(timeout: Duration) -> Self {
        Self {
            peer_time_max: timeout / 4 * 3,
            len: LEN_FIRST,
            target: timeout / 8,
            latency: Duration::ZERO,
            slowest: Duration::ZERO,
            slowest_until: Instant::ZERO,
            futile: 0,
            transactions: Transactions::default(),
            sync: Duration::ZERO,
        }
    }

    pub(super) const fn len(&self) -> usize {
        self.len
    }

    /// Updates the estimates of the storage's latency and sync from a completed call.
    pub(super) fn handle_completion(&mut self, completion: Completion, now: Instant) {
        let Completion { took, transaction, calls, keys } = completion;

        // The disk has suddenly become slower. Small transactions would waste its syncs.
        let time_per_call = transaction / calls.max(1);
        if time_per_call > SUDDEN * self.slowest {
            self.latency = transaction;
            let assumed = scaled(DOCUMENT_LEN_MIN, KEY_TIME_ASSUMED, 3 * self.latency);
            self.len = self.len.max(assumed.min(LEN_ASSUMED_MAX));
        }

        // No fixed cost exceeds the slowest recent call, so both estimates fall with that time.
        if took >= self.slowest || now >= self.slowest_until {
            self.slowest = took;
            self.slowest_until = now + 2 * took;
        }
        self.latency = self.latency.min(self.slowest);
        self.sync = self.sync.min(self.slowest);

        // If more keys have hardly lengthened a transaction, the window need not grow in steps.
        let costs = self.transactions.handle_call(TimedKeys { keys, time: transaction });
        if let Some(Costs { sync, extra }) = costs {
            self.sync = sync;
            let proven = scaled(extra.keys * DOCUMENT_LEN_MIN, extra.time, self.target + sync);
            self.len = self.len.max(proven);
        }
    }

    /// Resizes the window to the load that would take the allowed time, at the speed of `sample`.
    /// `patience` is the time after which callers give up, if they do.
    pub(super) fn handle_write(&mut self, sample: Sample, patience: Option<Duration>) {
        let time_max = self.time_max().max(self.efficient_time(sample.waited, patience));
        if sample.took > time_max {
            self.shrink(sample, time_max);
            return;
        }

        self.futile = 0;
        // A write that arrives just before a transaction begins makes the storage seem faster than
        // it is. So the slowest recent call sets the speed.
        let took = sample.took.max(self.slowest);
        self.len = self.len.max(scaled(sample.load, took, time_max));
    }

    /// Returns the time that a write may take for the sake of throughput. Longer transactions lose
    /// less time to slow syncs, but only callers that are known to wait can afford them.
    fn efficient_time(&self, waited: Duration, patience: Option<Duration>) -> Duration {
        let efficient = SYNCS_MAX * self.sync;
        let share_of_patience = patience.unwrap_or_default() / 8 * 3;
        // Callers are known to wait as long as this write has queued, or as long as the patience.
        // Only a part of that is spent here, which leaves time for the replication.
        let affordable = (waited / 2).max(share_of_patience);
        // However patient the callers are, a peer must store the write before its call times out.
        efficient.min(affordable).min(self.peer_time_max)
    }

    /// Resizes the window after a write that took longer than `time_max`.
    fn shrink(&mut self, late: Sample, time_max: Duration) {
        self.len = scaled(late.load, late.took, time_max);

        // If even the smallest loads are late, the cause is latency. A write takes two latencies:
        // it waits for the running transaction, and then for its own.
        self.futile = if late.is_smallest { self.futile + 1 } else { 0 };
        if self.futile >= FUTILE_MAX {
            self.latency = late.took / 2;
        }
    }

    /// Returns the window's size for a storage that `took` this time for `load` bytes.
    pub(super) fn len_at_speed(&self, load: usize, took: Duration) -> usize {
        scaled(load, took, self.time_max())
    }

    /// Returns the time from which a write is late.
    fn time_max(&self) -> Duration {
        // A write waits for the running transaction and for its own, so it needs two latencies. A
        // third latency lets the window grow, but counts only as far as a peer would still be in
        // time.
        let needed = self.target + 2 * self.latency;
        (needed + self.latency).min(self.peer_time_max).max(needed)
    }
}

/// Returns the bytes that take `time` if `load` bytes `took` that long, up to `LEN_MAX`.
fn scaled(load: usize, took: Duration, time: Duration) -> usize {
    let len = (load as u128).saturating_mul(time.as_nanos()) / took.as_nanos().max(1);
    usize::try_from(len).unwrap_or(LEN_MAX).min(LEN_MAX)
}
