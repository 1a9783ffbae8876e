//! The tests that every [`Storage`] must pass, as a library.
//!
//! ```
//! # use front_door as chinwag;
//! use chinwag::store::{MemoryStorage, suite};
//! use std::collections::BTreeMap;
//!
//! #[derive(Default)]
//! struct Memory(BTreeMap<String, MemoryStorage>);
//! impl suite::Factory for Memory {
//!     type Storage = MemoryStorage;
//!     async fn open(&mut self, name: &str) -> MemoryStorage {
//!         self.0.entry(name.to_owned()).or_default().clone()
//!     }
//! }
//! futures_lite::future::block_on(suite::run(&mut Memory::default()));
//! ```
//!
//! A failing case panics with the property that was violated. `tests/suite.rs` checks that the
//! cases can fail, by running them on storages with deliberate bugs.
//!
//! The suite does not test power loss. The author of a storage has to test that.

mod contents;
mod merging;

use std::future::Future;

use chinwag::{Bytes, NodeId, Timestamp};

use crate::model::document::{Document, Version};
use crate::model::key::Key;
use crate::storage::Storage;

/// Opens storages for the suite.
pub trait Factory {
    /// The storage under test.
    type Storage: Storage;

    /// Opens the storage called `name`, as a starting process would. It is empty the first time,
    /// and later contains everything written to it. The suite drops its previous storage of that
    /// name before it calls this again.
    fn open(&mut self, name: &str) -> impl Future<Output = Self::Storage>;
}

/// Runs every test case, each on a fresh storage from `factory`. Most cases also reopen their
/// storage to check that nothing was lost.
///
/// # Panics
/// If the storage fails a case.
pub async fn run(factory: &mut impl Factory) {
    contents::an_empty_one_is_empty(factory).await;
    contents::what_is_merged_is_there(factory).await;
    contents::a_partial_read_gives_the_first_documents(factory).await;
    contents::keyspaces_are_apart(factory).await;
    contents::a_scan_goes_through_all_in_order(factory).await;
    contents::keys_and_values_are_any_bytes(factory).await;
    contents::marks_are_kept_and_replaced(factory).await;
    merging::the_greater_version_stays(factory).await;
    merging::the_order_of_merges_does_not_matter(factory).await;
    merging::merges_at_once_lose_nothing(factory).await;
    merging::only_the_exact_version_is_purged(factory).await;
}

/// Returns a document with `value`, written at timestamp `stamp` by `node`.
fn written(stamp: u64, node: u64, value: &[u8]) -> Document {
    let version = version(stamp, node);
    Document { version, value: Some(Bytes::copy_from_slice(value)) }
}

/// Returns the tombstone of a delete at timestamp `stamp` by `node`.
fn deleted(stamp: u64, node: u64) -> Document {
    Document { version: version(stamp, node), value: None }
}

fn version(stamp: u64, node: u64) -> Version {
    Version { stamp: Timestamp::from_raw(stamp), node: NodeId::new(node) }
}

async fn merge(storage: &impl Storage, keyspace: &str, documents: Vec<(Key, Document)>) {
    storage.merge(keyspace, documents).await.unwrap_or_else(|error| panic!("merge: {error}"));
}

async fn purge(storage: &impl Storage, keyspace: &str, entries: &[(Key, Version)]) {
    storage.purge(keyspace, entries).await.unwrap_or_else(|error| panic!("purge: {error}"));
}

async fn get(storage: &impl Storage, keyspace: &str, keys: &[Key]) -> Vec<Option<Document>> {
    let documents =
        storage.get(keyspace, keys).await.unwrap_or_else(|error| panic!("get: {error}"));
    assert_eq!(documents.len(), keys.len(), "get gives as many as it is asked for");
    documents
}

async fn keyspaces(storage: &impl Storage) -> Vec<String> {
    storage.keyspaces().await.unwrap_or_else(|error| panic!("keyspaces: {error}"))
}

/// Returns all documents of `keyspace`, scanned in pages of `step` entries. Panics if the scan is
/// out of order or disagrees with `get`.
async fn contents(storage: &impl Storage, keyspace: &str, step: usize) -> Vec<(Key, Document)> {
    let mut all = Vec::new();
    let mut after: Option<Key> = None;
    loop {
        let scanned = storage.scan(keyspace, after.as_ref(), step).await;
        let entries = scanned.unwrap_or_else(|error| panic!("scan: {error}"));
        assert!(entries.len() <= step, "a scan gives at most what it is asked for");
        let is_last = entries.len() < step;
        let keys: Vec<Key> = entries.iter().map(|entry| entry.key.clone()).collect();
        for (entry, document) in entries.into_iter().zip(get(storage, keyspace, &keys).await) {
            let document = document.expect("what a scan gives is there");
            assert_eq!(document.entry(entry.key.clone()), entry, "a scan and a get agree");
            assert!(after.as_ref() < Some(&entry.key), "a scan goes up, and on from where it was");
            after = Some(entry.key.clone());
            all.push((entry.key, document));
        }
        if is_last {
            return all;
        }
    }
}
