//! [`Transactions`]: separates the time of a storage's sync from the time of its keys.
//!
//! One transaction cannot tell: 400 ms for ten keys may be all sync, or 40 ms for each key. Two
//! transactions of different sizes can.
//!
//! The [glossary](crate::glossary) defines the terms.

use std::time::Duration;

/// Differences below a transaction's time divided by this number count as noise.
const NOISE_DIVISOR: u32 = 64;

/// The latest two transactions of a storage.
#[derive(Default)]
pub(super) struct Transactions {
    previous: TimedKeys,
    current: TimedKeys,
}

/// A number of keys, and the time in which the storage has saved them.
#[derive(Clone, Copy, Default)]
pub(super) struct TimedKeys {
    pub(super) keys: usize,
    pub(super) time: Duration,
}

/// The parts of a transaction's time.
#[derive(Clone, Copy)]
pub(super) struct Costs {
    /// The time of a transaction without keys.
    pub(super) sync: Duration,
    /// Further keys, and the time that they add.
    pub(super) extra: TimedKeys,
}

impl Transactions {
    /// Records a completed call, with the time since the previous completion. Returns the costs if
    /// its transaction has at least twice the size of the previous one.
    pub(super) fn handle_call(&mut self, call: TimedKeys) -> Option<Costs> {
        // The calls of one transaction complete together.
        if call.time > self.current.time / NOISE_DIVISOR {
            self.previous = std::mem::take(&mut self.current);
        }
        self.current.keys += call.keys;
        self.current.time += call.time;

        let Self { previous, current } = *self;
        if previous.keys == 0 || current.keys < 2 * previous.keys {
            return None;
        }

        // The extra keys explain the difference in time. At that rate, all keys explain a part of
        // the transaction, and the rest is its sync.
        let keys = current.keys - previous.keys;
        let time = current.time.abs_diff(previous.time).max(current.time / NOISE_DIVISOR);
        let time_of_all_keys = time.mul_f64(current.keys as f64 / keys as f64);
        let sync = current.time.saturating_sub(time_of_all_keys);
        Some(Costs { sync, extra: TimedKeys { keys, time } })
    }
}
