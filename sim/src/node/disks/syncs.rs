//! [`PendingSyncs`]: the slow syncs of one disk that have not returned.
//!
//! Simulated code runs on after a slow sync, and may write what it would write only once the sync
//! has returned. A power cut must not keep such a write and lose the sync. So it takes the whole
//! disk back to the beginning of the first pending sync.

use crate::base::time::SimTime;
use crate::node::files::Files;

/// The most pending syncs, because each holds a copy of the disk. A further one saves its data as
/// soon as those have returned.
const PENDING_MAX: usize = 8;

/// The pending syncs, oldest first.
#[derive(Debug, Default)]
pub(super) struct PendingSyncs(Vec<PendingSync>);

#[derive(Debug)]
struct PendingSync {
    saved_at: SimTime,
    files_before: Files,
}

impl PendingSyncs {
    /// Records a sync of `files`. Earlier syncs are saved when it returns at the latest, so that
    /// no power cut undoes a sync that has returned.
    pub(super) fn begin(&mut self, now: SimTime, returns_at: SimTime, files: &Files) {
        self.save_by(returns_at);
        self.0.retain(|sync| sync.saved_at > now);
        if returns_at > now && self.0.len() < PENDING_MAX {
            self.0.push(PendingSync { saved_at: returns_at, files_before: files.clone() });
        }
    }

    /// Saves all pending syncs at the time `at` at the latest.
    pub(super) fn save_by(&mut self, at: SimTime) {
        self.0.iter_mut().for_each(|sync| sync.saved_at = sync.saved_at.min(at));
    }

    pub(super) fn finish(&mut self) {
        self.0.clear();
    }

    /// Forgets all syncs, and returns the files as they were before the first unsaved one.
    pub(super) fn interrupt(&mut self, now: SimTime) -> Option<Files> {
        self.0.drain(..).find(|sync| sync.saved_at > now).map(|sync| sync.files_before)
    }
}
