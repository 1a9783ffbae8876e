//! [`Removing`]: the right to remove documents and tombstones, during which nothing is stored.
//!
//! The [glossary](crate::glossary) defines the terms.

use std::sync::atomic::Ordering;

use chinwag::NodeId;
use tokio::sync::RwLockWriteGuard;

use super::Documents;
use super::gate::Gate;
use crate::model::document::Version;
use crate::model::key::Key;
use crate::replica::wire::ReadTurn;
use crate::storage::any::StorageError;

/// A guard that holds the gate for writing.
pub(crate) struct Removing<'a> {
    documents: &'a Documents,
    gate: RwLockWriteGuard<'a, Gate>,
}

impl Documents {
    /// Waits for the running writes of documents, and blocks further ones.
    pub(crate) async fn begin_removing(&self) -> Removing<'_> {
        Removing { documents: self, gate: self.gate.write().await }
    }
}

impl Removing<'_> {
    /// Records a purge: from now on, each node's messages need at least its turn in `turns`.
    /// Returns `false` if the gate cannot track so many nodes. Nothing may be purged then.
    pub(crate) fn require_turns(
        &mut self,
        turns: Vec<(NodeId, ReadTurn)>,
        is_live: impl Fn(NodeId) -> bool,
    ) -> bool {
        if !self.gate.require(turns, is_live) {
            return false;
        }
        self.documents.purges.store(self.gate.purges(), Ordering::Release);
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
        self.documents.change_shelf(keyspace, |shelf, watching| {
            for (key, version) in &entries {
                if watching.change(&mut shelf.index, key, |index| index.purge(key, *version)) {
                    removed += 1;
                }
            }
        });
        Ok(removed)
    }
}
