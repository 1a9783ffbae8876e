//! [`Merging`]: the keys that the storage is writing. A *merge* here is a call of `Storage::merge`,
//! which stores documents.
//!
//! A write reaches the storage before the index. Suppose that a put of the new key `k` is between
//! the two. A user gets `k` from the storage, and then lists the keys from the index, which lacks
//! `k`. The key would seem to have vanished.
//!
//! So each merge is listed here from before it begins until the index has its result. A listing
//! asks the storage about the keys that such a merge creates or deletes.

use std::collections::BTreeMap;
use std::mem::DropGuard;
use std::ops::RangeBounds;
use std::sync::Mutex;

use crate::model::document::Document;
use crate::model::key::Key;
use crate::model::lock;

/// The running merges of all keyspaces, by a number that no other running merge has.
#[derive(Default)]
pub(super) struct Merging(Mutex<BTreeMap<u64, Merge>>);

struct Merge {
    keyspace: String,
    keys: Vec<MergedKey>,
}

/// One key of a running merge.
#[derive(Clone)]
pub(super) struct MergedKey {
    pub(super) key: Key,
    pub(super) is_tombstone: bool,
}

impl Merging {
    /// Lists the keys of `documents`, until the result is dropped.
    pub(super) fn begin(&self, keyspace: &str, documents: &[(Key, Document)]) -> impl Drop {
        let keys = documents.iter().map(|(key, document)| MergedKey {
            key: key.clone(),
            is_tombstone: document.is_tombstone(),
        });
        let merge = Merge { keyspace: keyspace.to_owned(), keys: keys.collect() };

        let mut all = lock(&self.0);
        let number = all.last_key_value().map_or(0, |(last, _)| last + 1);
        all.insert(number, merge);
        DropGuard::new(number, |number| drop(lock(&self.0).remove(&number)))
    }

    /// Returns the listed keys of `keyspace` in `range`, in any order.
    pub(super) fn within(&self, keyspace: &str, range: &impl RangeBounds<Key>) -> Vec<MergedKey> {
        let all = lock(&self.0);
        let merges = all.values().filter(|merge| merge.keyspace == keyspace);
        let keys = merges.flat_map(|merge| &merge.keys);
        keys.filter(|merged| range.contains(&merged.key)).cloned().collect()
    }
}
