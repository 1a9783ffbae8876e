//! The node's record of another member (§4.1).

use super::{Details, Nanos, SECOND, State, Suspicion};

/// The bounds of an instant that is not known exactly, both inclusive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Window {
    /// The earliest possible time, in nanoseconds.
    pub earliest: Nanos,
    /// The latest possible time, in nanoseconds.
    pub latest: Nanos,
}

impl Window {
    /// Returns the window that contains only `now`.
    pub fn at(now: Nanos) -> Window {
        Window { earliest: now, latest: now }
    }

    /// Returns the time of a death that is reported as `age` seconds old. Ages are rounded down, so
    /// it may be up to a second earlier.
    pub(super) fn ago(now: Nanos, age: u64) -> Window {
        let latest = now - Nanos::from(age) * SECOND;
        Window { earliest: latest - SECOND, latest }
    }

    /// Returns the window moved `by` nanoseconds later.
    pub(super) fn later(self, by: Nanos) -> Window {
        Window { earliest: self.earliest + by, latest: self.latest + by }
    }
}

/// One member's record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The epoch of the member's run.
    pub epoch: u64,
    /// The incarnation of the member.
    pub incarnation: u32,
    /// The state of the member in the local view.
    pub state: State,
    /// The latest details that the member has announced.
    pub details: Details,
    /// The suspicion, if the member is suspected.
    pub suspicion: Option<Suspicion>,
    /// When it died or left, if it did.
    pub died: Option<Window>,
}

impl Record {
    /// Stores `details` if they are of a later incarnation than the known ones, and returns whether
    /// it did. This does not depend on the rest of their claim (§4.2).
    pub(super) fn take_details(&mut self, details: Option<&Details>) -> bool {
        match details {
            Some(details) if details.incarnation > self.details.incarnation => {
                self.details = details.clone();
                true
            }
            _ => false,
        }
    }
}
