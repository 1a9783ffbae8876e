//! [`Applied`]: the progress of a state machine, entry by entry.
//!
//! openraft merges all commits that wait for the state machine, and reports only the end of them
//! all. With slow commands, its report is seconds behind the state.

use std::sync::Mutex;

use tokio::sync::Notify;

use crate::replicated::wire::Position;
use crate::{lock, wait_until};

/// The last entry that a replica has applied in this run. A snapshot does not count.
#[derive(Default)]
pub(crate) struct Applied {
    last: Mutex<Option<Position>>,
    has_changed: Notify,
}

impl Applied {
    pub(crate) fn set(&self, entry: Position) {
        *lock(&self.last) = Some(entry);
        self.has_changed.notify_waiters();
    }

    /// Waits until `entry` or a later one is applied.
    pub(crate) async fn reaches(&self, entry: Position) {
        wait_until(&self.has_changed, || *lock(&self.last) >= Some(entry)).await;
    }
}
