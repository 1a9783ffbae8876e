//! [`Removing`]: the right to remove documents and tombstones, during which nothing is stored.
//!
//! Suppose that A has checked a delayed message with `k` against the purges so far, and is about to
//! store it. If A purged the tombstone of `k` just then, the document would bring the key back. So
//! a removal holds the *fence* exclusively, and each write shares that lock from its check until it
//! is in the index.
//!
//! A removal also names the exact version of each entry. If a user has written `k` again since its
//! tombstone was chosen for the purge, the new document stays.
//!
//! The [glossary](crate::glossary) defines the other terms.

use std::sync::atomic::Ordering;

use chinwag::NodeId;
use tokio::sync::RwLockWriteGuard;

use super::Documents;
use super::fence::PurgeFence;
use crate::model::document::Version;
use crate::model::key::Key;
use crate::replica::wire::Seqno;
use crate::storage::any::StorageError;

/// A guard that holds the fence for writing.
pub(crate) struct Removing<'a> {
    documents: &'a Documents,
    fence: RwLockWriteGuard<'a, PurgeFence>,
}

impl Documents {
    /// Waits for the running writes of documents, and blocks further ones.
    pub(crate) async fn begin_removing(&self) -> Removing<'_> {
        Removing { documents: self, fence: self.fence.write().await }
    }
}

impl Removing<'_> {
    /// Records a purge: from now on, each node's messages need at least its sequence number in
    /// `seqnos`. Returns `false` if the fence cannot track so many nodes. Nothing may be purged
    /// then.
    pub(crate) fn require_seqnos(
        &mut self,
        seqnos: Vec<(NodeId, Seqno)>,
        is_live: impl Fn(NodeId) -> bool,
    ) -> bool {
        if !self.fence.require(seqnos, is_live) {
            return false;
        }
        self.documents.purges.store(self.fence.purges(), Ordering::Release);
        true
    }

    /// Removes those of `tombstones` that the index has as tombstones, in exactly that version. So
    /// a purge never removes a value. Returns the number removed.
    pub(crate) async fn remove_tombstones(
        &self,
        keyspace: &str,
        mut tombstones: Vec<(Key, Version)>,
    ) -> Result<usize, StorageError> {
        tombstones.retain(|(key, version)| {
            self.documents.index(keyspace, |index| index.is_tombstone(key, *version))
        });
        self.remove(keyspace, tombstones).await
    }

    /// Removes `entries` from the storage, then from the index, and returns the number removed. A
    /// key with another version stays. A storage error can make the index doubtful.
    pub(crate) async fn remove(
        &self,
        keyspace: &str,
        entries: Vec<(Key, Version)>,
    ) -> Result<usize, StorageError> {
        if entries.is_empty() {
            return Ok(0);
        }

        let disk = &self.documents.disk;
        // Closing the store waits for this handle, and so for the update of the index.
        let storage = disk.storage()?;
        let _change = self.documents.changing.begin(&entries);

        let purge = storage.purge(keyspace.to_owned(), entries.clone());
        let purged = disk.tracked(entries.len(), purge).await;
        if let Err(error) = disk.note_result(purged) {
            self.documents.note_failed_write(keyspace, &error);
            return Err(error);
        }

        let mut removed = 0;
        self.documents.change_keyspace(keyspace, |state, watching| {
            for (key, version) in &entries {
                if watching.change(&mut state.index, key, |index| index.purge(key, *version)) {
                    removed += 1;
                }
            }
        });
        Ok(removed)
    }
}
