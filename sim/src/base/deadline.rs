//! [`Deadline`]: a point in real time, which a run can check although its clocks are simulated.

#![expect(clippy::disallowed_methods, clippy::disallowed_types, reason = "a person is waiting")]

use std::time::{Duration, Instant};

use super::system::unsimulated;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Deadline(Instant);

impl Deadline {
    pub(crate) fn after(time: Duration) -> Self {
        Self(unsimulated(Instant::now) + time)
    }

    pub(crate) fn has_passed(self) -> bool {
        unsimulated(Instant::now) >= self.0
    }
}
