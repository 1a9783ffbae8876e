//! [`Bottleneck`]: the queue of a link whose bandwidth is limited.

use crate::base::clock::nanos;
use crate::fault::QUEUE_MAX;

/// The queue of one direction of a link. Times are nanoseconds of virtual time.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Bottleneck {
    /// The link's capacity, in bytes per second.
    pub(super) bandwidth: u32,
    /// The time until which the link is busy with earlier payloads.
    busy_until: u64,
    /// The time at which the link has carried all stream data so far, including the data that did
    /// not fit into its queue and waits at the sender.
    streams_carried_at: u64,
}

impl Bottleneck {
    pub(super) const fn is_busy(&self, now: u64) -> bool {
        self.busy_until > now
    }

    /// Queues `len` bytes, and returns the time until they are transmitted. Returns `None` if the
    /// queue is full.
    pub(super) fn queue(&mut self, now: u64, len: usize) -> Option<u64> {
        let before = self.busy_until.saturating_sub(now);
        if before > nanos(QUEUE_MAX) {
            return None;
        }
        self.busy_until = now + before + self.transmission_time(len);
        Some(self.busy_until - now)
    }

    /// Queues `len` bytes of a stream, and returns the time until they are transmitted. If the
    /// queue is full, they wait at the sender, so that streams never exceed the bandwidth.
    pub(super) fn queue_stream(&mut self, now: u64, len: usize) -> u64 {
        let queued = self.queue(now, len).unwrap_or(nanos(QUEUE_MAX));
        if len == 0 {
            return queued;
        }
        self.streams_carried_at = now.max(self.streams_carried_at) + self.transmission_time(len);
        queued.max(self.streams_carried_at - now)
    }

    /// Frees the bandwidth that the unsent data of a broken stream would use.
    pub(super) const fn discard_stream_data(&mut self) {
        self.streams_carried_at = 0;
    }

    /// Reschedules the queued data for the bandwidth `new` from `now` on. `None` means no limit.
    pub(super) fn change(&mut self, now: u64, new: Option<u32>) -> BandwidthChange {
        let change = BandwidthChange { now, old: self.bandwidth, new };
        // A queue does not grow when its link slows down. The excess waits at the sender.
        self.busy_until = change.reschedule(self.busy_until).min(self.busy_until);
        self.streams_carried_at = change.reschedule(self.streams_carried_at);
        change
    }

    fn transmission_time(&self, len: usize) -> u64 {
        len as u64 * 1_000_000_000 / u64::from(self.bandwidth.max(1))
    }
}

/// A change of a link's bandwidth, which also applies to the data that is queued already.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BandwidthChange {
    now: u64,
    old: u32,
    new: Option<u32>,
}

impl BandwidthChange {
    /// Returns the new time of a transmission that would have ended `at` under the old bandwidth.
    pub(crate) fn reschedule(&self, at: u64) -> u64 {
        let Some(left) = at.checked_sub(self.now) else { return at };
        let Some(new) = self.new else { return self.now };
        let left = u128::from(left) * u128::from(self.old.max(1)) / u128::from(new.max(1));
        self.now.saturating_add(u64::try_from(left).unwrap_or(u64::MAX))
    }
}
