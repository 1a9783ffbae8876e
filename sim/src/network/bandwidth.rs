//! [`Bottleneck`]: the queue of a link whose bandwidth is limited.

use std::time::Duration;

use crate::base::time::SimTime;
use crate::fault::QUEUE_MAX;

/// The queue of one direction of a link.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Bottleneck {
    /// The link's capacity, in bytes per second.
    pub(super) bandwidth: u32,
    /// The time until which the link is busy with earlier payloads.
    busy_until: SimTime,
    /// The time at which the link has carried all stream data so far, including the data that did
    /// not fit into its queue and waits at the sender.
    streams_carried_at: SimTime,
}

impl Bottleneck {
    pub(super) fn is_busy(&self, now: SimTime) -> bool {
        self.busy_until > now
    }

    /// Queues `len` bytes, and returns the time until they are transmitted. Returns `None` if the
    /// queue is full.
    pub(super) fn queue(&mut self, now: SimTime, len: usize) -> Option<Duration> {
        let before = self.busy_until.since(now);
        if before > QUEUE_MAX {
            return None;
        }
        self.busy_until = now + before + self.transmission_time(len);
        Some(self.busy_until.since(now))
    }

    /// Queues `len` bytes of a stream, and returns the time until they are transmitted. If the
    /// queue is full, they wait at the sender, so that streams never exceed the bandwidth.
    pub(super) fn queue_stream(&mut self, now: SimTime, len: usize) -> Duration {
        let queued = self.queue(now, len).unwrap_or(QUEUE_MAX);
        if len == 0 {
            return queued;
        }
        self.streams_carried_at = now.max(self.streams_carried_at) + self.transmission_time(len);
        queued.max(self.streams_carried_at.since(now))
    }

    /// Frees the bandwidth that the unsent data of a broken stream would use.
    pub(super) const fn discard_stream_data(&mut self) {
        self.streams_carried_at = SimTime::ZERO;
    }

    /// Reschedules the queued data for the bandwidth `new` from `now` on. `None` means no limit.
    pub(super) fn change(&mut self, now: SimTime, new: Option<u32>) -> BandwidthChange {
        let change = BandwidthChange { now, old: self.bandwidth, new };
        // A queue does not grow when its link slows down. The excess waits at the sender.
        self.busy_until = change.reschedule(self.busy_until).min(self.busy_until);
        self.streams_carried_at = change.reschedule(self.streams_carried_at);
        change
    }

    fn transmission_time(&self, len: usize) -> Duration {
        Duration::from_nanos(len as u64 * 1_000_000_000 / u64::from(self.bandwidth.max(1)))
    }
}

/// A change of a link's bandwidth, which also applies to the data that is queued already.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BandwidthChange {
    now: SimTime,
    old: u32,
    new: Option<u32>,
}

impl BandwidthChange {
    /// Returns the new time of a transmission that would have ended `at` under the old bandwidth.
    pub(crate) fn reschedule(&self, at: SimTime) -> SimTime {
        if at < self.now {
            return at;
        }

        let Some(new) = self.new else { return self.now };
        let left =
            at.since(self.now).as_nanos() * u128::from(self.old.max(1)) / u128::from(new.max(1));
        self.now + Duration::from_nanos(u64::try_from(left).unwrap_or(u64::MAX))
    }
}
