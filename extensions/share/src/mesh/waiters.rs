//! [`AckWaiters`]: the calls that wait for a member's acknowledgement, in the order of the versions
//! that they need.
//!
//! A *version* is the number that a member acknowledges: that of a change to the registry, or of a
//! subscribed topic. A call that needs several members waits for one at a time. So a stalled member
//! costs its waiting calls nothing, however often the other members acknowledge.

use std::collections::BTreeMap;

use super::protocol::{Run, TaskWaker};

/// The version of a wait that any acknowledgement may end.
pub(crate) const ANY_VERSION: u64 = 0;

#[derive(Default)]
pub(super) struct AckWaiters {
    all: BTreeMap<WaiterId, TaskWaker>,
    last_number: u64,
}

/// The key of one waiting call. The order of its fields is the order of the calls.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct WaiterId {
    member: Run,
    version: u64,
    number: u64,
}

impl AckWaiters {
    /// Adds a call that waits until `member` acknowledges `version` or a later one.
    pub(super) fn insert(&mut self, member: Run, version: u64, waker: TaskWaker) -> WaiterId {
        self.last_number += 1;
        let id = WaiterId { member, version, number: self.last_number };
        self.all.insert(id, waker);
        id
    }

    pub(super) fn has(&self, id: WaiterId) -> bool {
        self.all.contains_key(&id)
    }

    pub(super) fn remove(&mut self, id: WaiterId) -> Option<TaskWaker> {
        self.all.remove(&id)
    }

    /// Removes a call that needs at most `version` from `member`, and returns its waker.
    pub(super) fn pop(&mut self, member: Run, version: u64) -> Option<TaskWaker> {
        let first = WaiterId { member, version: ANY_VERSION, number: 0 };
        let last = WaiterId { member, version, number: u64::MAX };
        let (&id, _) = self.all.range(first..=last).next()?;
        self.remove(id)
    }
}
