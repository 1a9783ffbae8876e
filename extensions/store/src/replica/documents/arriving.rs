//! [`Arriving`]: the versions of the peers' documents that the storage is writing.
//!
//! Under load, hedged requests and exchanges bring many documents a second time. Writing them again
//! would take the time of a disk that has none to spare. So a task *claims* the versions that it
//! writes, and another task with the same versions waits until that claim ends.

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
