//! [`SpaceWaiters`]: the `publish` calls that wait for space in one member's send queue.

use std::collections::BTreeMap;
use std::time::Duration;

use chinwag::protocol::time::Instant;

use crate::mesh::protocol::{Effects, TaskWaker};

/// The calls that wait for one full send queue, and the time for which that queue has not moved.
#[derive(Default)]
pub(super) struct SpaceWaiters {
    /// The waker and the message size, in bytes, of each call, by the call's sequence number.
    calls: BTreeMap<u64, (TaskWaker, usize)>,
    stalled_for: Duration,
    /// The time of the last `count_stall`, unless the queue has moved since.
    counted_at: Option<Instant>,
}

impl SpaceWaiters {
    pub(super) fn insert(&mut self, number: u64, waker: TaskWaker, len: usize) {
        self.calls.insert(number, (waker, len));
    }

    pub(super) fn remove(&mut self, number: u64) {
        self.calls.remove(&number);
    }

    /// Wakes and removes the oldest calls, until their messages would fill `space` bytes.
    pub(super) fn wake(&mut self, mut space: usize, effects: &mut Effects) {
        while space > 0
            && let Some((_, (waker, len))) = self.calls.pop_first()
        {
            space = space.saturating_sub(len);
            effects.wake(&waker);
        }
    }

    /// Adds the time since the last count, divided by `divisor`, to the time for which the queue
    /// has not moved, and returns that total. Waiting calls count once every `interval`. Any time
    /// beyond that is ignored: this node has not run then, which is not the member's fault.
    pub(super) fn count_stall(
        &mut self,
        now: Instant,
        interval: Duration,
        divisor: u32,
    ) -> Duration {
        let before = self.counted_at.replace(now).unwrap_or(now);
        self.stalled_for += now.since(before).min(interval) / divisor;
        self.stalled_for
    }

    pub(super) fn reset_stall(&mut self) {
        self.stalled_for = Duration::ZERO;
        self.counted_at = None;
    }
}
