//! Stacks on a network in memory, and single stacks with careless drivers.

mod backpressure;
mod calls;
mod careless;
mod leaving;
mod net;
mod one_way;
mod pauses;
mod seeded;

use core::time::Duration;

const fn secs(count: u64) -> Duration {
    Duration::from_secs(count)
}

const fn millis(count: u64) -> Duration {
    Duration::from_millis(count)
}
