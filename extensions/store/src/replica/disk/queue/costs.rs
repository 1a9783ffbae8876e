//! [`Transactions`]: separates the time of a storage's sync from the time of its keys.
//!
//! A *transaction* is a set of calls that the storage completes together. Its *sync* is the fixed
//! time that it takes to become durable, however few keys it has.
//!
//! One transaction cannot separate the two: 400 ms for ten keys may be all sync, or 40 ms for each
//! key. The storage should get many more keys at once in the first case, and not in the second. But
//! if the next transaction takes 410 ms for twenty keys, a key costs 1 ms and the sync 390 ms.
//!
//! So the costs are estimated from two transactions in a row, and only if the second has at least
//! twice the keys of the first.
//!
//! The [glossary](crate::glossary) defines the other terms.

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
    /// Records a completed call, whose `time` is that since the previous completion. Returns the
    /// costs if the call's transaction has at least twice the keys of the previous one.
    pub(super) fn handle_call(&mut self, call: TimedKeys) -> Option<Costs> {
        // The calls of one transaction complete together, so a longer gap begins a new one.
        if call.time > self.current.time / NOISE_DIVISOR {
            self.previous = std::mem::take(&mut self.current);
        }
        self.current.keys += call.keys;
        self.current.time += call.time;

        let Self { previous, current } = *self;
        // With similar sizes, the difference in time would be mostly noise.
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
