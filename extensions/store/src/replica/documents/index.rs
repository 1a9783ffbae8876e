//! [`Index`]: the keys and versions of one keyspace in memory, with a Merkle tree of hash sums for
//! comparing replicas (PROTOCOL.md §6.4.1).
//!
//! Suppose that A and B hold a million keys, and B has missed one write. To find that key, they
//! should neither read their disks nor send each other a million versions.
//!
//! An *entry* is a key with its version, and stands for a document or a tombstone. A *range* is an
//! interval of key hashes, and its *sum* adds up the hashes of its entries. The invariant is that a
//! sum depends only on the entries, and not on the order in which they arrived. So A and B skip
//! each range whose sums are equal, and descend only into the others. A write updates the sums at
//! once, so no tree has to be built for a comparison.
//!
//! As in the storage, the greater version of a key wins. Two sorted sets change together with the
//! tree: the keys that have a value, for listings, and the tombstones by age, for purges.
//!
//! The [glossary](crate::glossary) defines the other terms.

mod tree;

use std::collections::BTreeSet;
use std::ops::{Bound, RangeBounds};

use crate::model::document::{Entry, Version};
use crate::model::key::Key;
use crate::model::limits::{BATCH_MAX, LISTED_MAX};
use crate::model::range::{DEPTH_MAX, Range, hash_of};
use tree::Tree;

/// The in-memory index of one keyspace: each key's version, and hash sums over ranges of key
/// hashes.
#[derive(Debug, Default)]
pub(crate) struct Index {
    tree: Tree,
    /// The keys that have a document, for listings and for watchers of a prefix.
    documents: BTreeSet<Key>,
    /// The tombstones, oldest first. They are the candidates for purging.
    tombstones: BTreeSet<(Version, Key)>,
}

/// The checksum of a hash range: the wrapping sum of its entries' hashes, and the number of
/// entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct RangeSum {
    pub(crate) sum: u64,
    pub(crate) count: u64,
}

impl RangeSum {
    const fn add(&mut self, checksum: u64) {
        self.sum = self.sum.wrapping_add(checksum);
        self.count += 1;
    }

    const fn subtract(&mut self, checksum: u64) {
        self.sum = self.sum.wrapping_sub(checksum);
        self.count -= 1;
    }
}

/// An entry in the form that replicas compare: the hash of its key, and its version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Listed {
    pub(crate) hash: u64,
    pub(crate) version: Version,
}

/// The description of a hash range that a replica sends to a peer whose sum for the range differs.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum RangeContents {
    /// The hash sums of the range's 16 subranges, in order.
    Children(Vec<u64>),
    /// The entries of the range.
    Listed(Vec<Listed>),
}

impl Index {
    pub(crate) fn entry(&self, key: &Key) -> Option<&Entry> {
        self.tree.get(hash_of(key), key)
    }

    /// Returns the version of the key's document or tombstone, or `None` if the key is absent.
    pub(crate) fn version(&self, key: &Key) -> Option<Version> {
        self.entry(key).map(|held| held.version)
    }

    /// Returns the version of the key's document, unless that is a tombstone.
    pub(crate) fn document(&self, key: &Key) -> Option<Version> {
        let held = self.entry(key)?;
        (!held.is_tombstone).then_some(held.version)
    }

    /// Returns the keys that have a document and begin with `prefix`, in key order.
    pub(crate) fn prefixed<'a>(&'a self, prefix: &'a [u8]) -> impl Iterator<Item = &'a Key> {
        let from = self.documents.range::<[u8], _>((Bound::Included(prefix), Bound::Unbounded));
        from.take_while(move |key| key.as_bytes().starts_with(prefix))
    }

    /// Returns the keys in `range` that have a document, in key order.
    pub(crate) fn within(&self, range: &impl RangeBounds<Key>) -> impl Iterator<Item = &Key> {
        // `BTreeSet::range` would panic if the range ends before its start.
        let from = self.documents.range::<Key, _>((range.start_bound(), Bound::Unbounded));
        from.take_while(move |key| range.contains(*key))
    }

    /// Records a stored entry, unless the index already has the same or a newer version of the key.
    pub(crate) fn put(&mut self, entry: Entry) {
        let hash = hash_of(&entry.key);
        let held = self.tree.get(hash, &entry.key);
        if held.is_none_or(|held| held.version < entry.version) {
            let key = entry.key.clone();
            self.replace((hash, &key), Some(entry));
        }
    }

    /// Removes `key` if it has exactly `version`. Returns whether it was removed.
    pub(crate) fn purge(&mut self, key: &Key, version: Version) -> bool {
        let has_version = self.version(key) == Some(version);
        if has_version {
            self.replace((hash_of(key), key), None);
        }
        has_version
    }

    /// Replaces the entry of `key` by `new`, and keeps the sets of documents and tombstones in step
    /// with the tree.
    fn replace(&mut self, (hash, key): (u64, &Key), new: Option<Entry>) {
        let has_document = new.as_ref().is_some_and(|new| !new.is_tombstone);
        let new_tombstone = new.as_ref().filter(|new| new.is_tombstone).map(|new| new.version);
        let old = self.tree.replace(0, (hash, key), new);

        let had_document = old.as_ref().is_some_and(|old| !old.is_tombstone);
        if had_document && !has_document {
            self.documents.remove(key);
        } else if has_document && !had_document {
            self.documents.insert(key.clone());
        }

        if let Some(Entry { version, is_tombstone: true, .. }) = old {
            self.tombstones.remove(&(version, key.clone()));
        }
        if let Some(version) = new_tombstone {
            self.tombstones.insert((version, key.clone()));
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.sum(Range::ALL).count == 0
    }

    /// Returns the number of keys that have a document (not a tombstone).
    pub(crate) fn documents(&self) -> usize {
        self.documents.len()
    }

    /// Returns the number of keys that have a tombstone.
    pub(crate) fn tombstones(&self) -> usize {
        self.tombstones.len()
    }

    /// Returns whether the index holds a tombstone for `key` with exactly `version`.
    pub(crate) fn is_tombstone(&self, key: &Key, version: Version) -> bool {
        self.tombstones.contains(&(version, key.clone()))
    }

    /// Returns the tombstones that follow `after`, oldest first.
    pub(crate) fn tombstones_after(
        &self,
        after: Option<(Version, Key)>,
    ) -> impl Iterator<Item = &(Version, Key)> {
        self.tombstones.range((after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded))
    }

    /// Returns the hash sum and the number of the entries in `range`.
    pub(crate) fn sum(&self, range: Range) -> RangeSum {
        self.tree.sum(range)
    }

    /// Describes `range` for a peer whose sum differs: lists the entries if they are few or the
    /// range cannot be split, and otherwise gives the subranges' sums (PROTOCOL.md §6.4.2).
    pub(crate) fn contents(&self, range: Range) -> RangeContents {
        if range.depth >= DEPTH_MAX || self.sum(range).count <= LISTED_MAX as u64 {
            let mut list = self.list(range);
            // Only deliberately colliding keys can exceed this limit. The excess is not compared.
            list.truncate(BATCH_MAX);
            return RangeContents::Listed(list);
        }

        RangeContents::Children(range.children().map(|child| self.sum(child).sum).collect())
    }

    /// Returns the key hash and version of every entry in `range`, in hash order.
    pub(crate) fn list(&self, range: Range) -> Vec<Listed> {
        let entries = self.tree.between(range.start, range.end());
        entries.map(|(hash, entry)| Listed { hash: *hash, version: entry.version }).collect()
    }

    /// Returns up to `max` entries of `range` that follow `after` (a hash and its key), in hash
    /// order.
    pub(crate) fn keys(&self, range: Range, after: Option<&(u64, Key)>, max: usize) -> Vec<Entry> {
        let after = after.map(|(hash, key)| (*hash, key));
        let first_hash = after.map_or(0, |(hash, _)| hash).max(range.start);

        // Several keys can have the hash of `after`, so the key is compared too.
        let entries = self.tree.between(first_hash, range.end());
        let later = entries.filter(|(hash, entry)| Some((*hash, &entry.key)) > after);
        later.take(max).map(|(_, entry)| entry.clone()).collect()
    }
}

#[cfg(test)]
mod tests;
