//! [`Arriving`]: the versions of the peers' documents that the storage is writing.
//!
//! Suppose that A sends `k` to B, whose disk is busy. While that write waits, an exchange with C
//! brings the same document. Writing it again would take the time of a disk that has none to spare.
//! But B cannot acknowledge the second copy at once either, because the first write may still fail.
//!
//! So a task *claims* the versions that it writes, and each version has at most one claim. Another
//! task with the same version waits until that claim ends, and then looks in the index. Claims do
//! not name keys, so two keys with the same version are merely written one after the other.

use std::collections::BTreeSet;
use std::sync::Mutex;

use tokio::sync::Notify;
use tokio::sync::futures::Notified;

use crate::model::document::{Document, Version};
use crate::model::key::Key;
use crate::model::lock;

#[derive(Default)]
pub(super) struct Arriving {
    versions: Mutex<BTreeSet<Version>>,
    released: Notify,
}

/// Documents whose versions no other task writes until this is dropped.
pub(super) struct VersionClaim<'a> {
    arriving: &'a Arriving,
    pub(super) documents: Vec<(Key, Document)>,
}

impl Arriving {
    /// Moves those of `documents` whose versions no other task has claimed into a new claim.
    /// Returns `None` if there are none.
    pub(super) fn claim(&self, documents: &mut Vec<(Key, Document)>) -> Option<VersionClaim<'_>> {
        let mut claimed = lock(&self.versions);
        let free = documents.extract_if(.., |(_, document)| !claimed.contains(&document.version));
        let documents = Vec::from_iter(free);
        if documents.is_empty() {
            return None;
        }

        claimed.extend(documents.iter().map(|(_, document)| document.version));
        Some(VersionClaim { arriving: self, documents })
    }

    /// Returns a future that completes when a claim ends after this call.
    pub(super) fn released(&self) -> Notified<'_> {
        self.released.notified()
    }
}

impl Drop for VersionClaim<'_> {
    fn drop(&mut self) {
        let mut versions = lock(&self.arriving.versions);
        for (_, document) in &self.documents {
            versions.remove(&document.version);
        }
        drop(versions);

        self.arriving.released.notify_waiters();
    }
}
