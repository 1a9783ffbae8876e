//! [`Index`]: the keys and versions of one keyspace in memory, with a Merkle tree of hash sums for
//! comparing replicas (PROTOCOL.md §6.4.1).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use crate::model::document::{Entry, Version};
use crate::model::key::Key;
use crate::model::limits::{BATCH_MAX, LISTED_MAX};
use crate::model::range::{DEPTH_MAX, Range, hash_of, sum_of};

/// The deepest tree level whose hash sums are cached: 65,536 ranges. Deeper sums are computed from
/// the entries, which is cheap until there are millions of keys.
const KEPT_DEPTH: u8 = 4;

/// The in-memory index of one keyspace: each key's version, and hash sums over ranges of key
/// hashes.
///
/// Each write updates one entry and the sums of five ranges.
#[derive(Debug, Default)]
pub(crate) struct Index {
    entries: BTreeMap<(u64, Key), IndexedVersion>,
    sums: BTreeMap<Range, Sum>,
    /// The tombstones, oldest first. They are the candidates for purging.
    tombstones: BTreeSet<(Version, Key)>,
}

#[derive(Clone, Copy, Debug)]
struct IndexedVersion {
    version: Version,
    is_tombstone: bool,
}

/// The summary of a hash range: the wrapping sum of its entries' hashes, and the number of entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Sum {
    pub(crate) sum: u64,
    pub(crate) count: u64,
}

/// An entry in the form that replicas compare: the hash of its key, and its version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Listed {
    pub(crate) hash: u64,
    pub(crate) version: Version,
}

/// The description of a hash range that a replica sends to a peer whose sum for the range differs.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Contents {
    /// The hash sums of the range's 16 subranges, in order.
    Children(Vec<u64>),
    /// The entries of the range.
    Listed(Vec<Listed>),
}

impl Index {
    /// Returns the version of the key's document or tombstone, or `None` if the key is absent.
    pub(crate) fn version(&self, key: &Key) -> Option<Version> {
        self.entries.get(&(hash_of(key), key.clone())).map(|held| held.version)
    }

    /// Returns the version of the key's document, unless that is a tombstone.
    pub(crate) fn document(&self, key: &Key) -> Option<Version> {
        let held = self.entries.get(&(hash_of(key), key.clone()))?;
        (!held.is_tombstone).then_some(held.version)
    }

    /// Returns the keys that have a document and begin with `prefix`, in the order of hashes.
    pub(crate) fn prefixed<'a>(&'a self, prefix: &'a [u8]) -> impl Iterator<Item = &'a Key> {
        let documents = self.entries.iter().filter(|(_, held)| !held.is_tombstone);
        documents.map(|((_, key), _)| key).filter(move |key| key.as_bytes().starts_with(prefix))
    }

    /// Records a stored entry, unless the index already has the same or a newer version of the key.
    pub(crate) fn put(&mut self, entry: Entry) {
        let Entry { key, version, is_tombstone } = entry;
        if self.version(&key).is_some_and(|held| held >= version) {
            return;
        }
        self.remove(&key);
        let hash = hash_of(&key);
        self.add(hash, |sum| {
            sum.sum = sum.sum.wrapping_add(sum_of(hash, version));
            sum.count += 1;
        });
        if is_tombstone {
            self.tombstones.insert((version, key.clone()));
        }
        self.entries.insert((hash, key), IndexedVersion { version, is_tombstone });
    }

    /// Removes `key` if it has exactly `version`. Returns whether it was removed.
    pub(crate) fn purge(&mut self, key: &Key, version: Version) -> bool {
        let is_it = self.version(key) == Some(version);
        if is_it {
            self.remove(key);
        }
        is_it
    }

    fn remove(&mut self, key: &Key) {
        let hash = hash_of(key);
        let Some(held) = self.entries.remove(&(hash, key.clone())) else { return };
        if held.is_tombstone {
            self.tombstones.remove(&(held.version, key.clone()));
        }
        self.add(hash, |sum| {
            sum.sum = sum.sum.wrapping_sub(sum_of(hash, held.version));
            sum.count -= 1;
        });
    }

    /// Applies `change` to the cached sum of every range that contains `hash`, and removes the sums
    /// of ranges that become empty.
    fn add(&mut self, hash: u64, change: impl Fn(&mut Sum)) {
        for depth in 0..=KEPT_DEPTH {
            let range = Range::around(hash, depth);
            let sum = self.sums.entry(range).or_default();
            change(sum);
            if sum.count == 0 {
                self.sums.remove(&range);
            }
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Returns the number of keys that have a document (not a tombstone).
    pub(crate) fn documents(&self) -> usize {
        self.entries.len() - self.tombstones.len()
    }

    /// Returns the number of keys that have a tombstone.
    pub(crate) fn tombstones(&self) -> usize {
        self.tombstones.len()
    }

    /// Returns whether the index holds a tombstone for `key` with exactly `version`.
    pub(crate) fn is_tombstone(&self, key: &Key, version: Version) -> bool {
        self.tombstones.contains(&(version, key.clone()))
    }

    /// Returns up to `max` tombstones, oldest first.
    pub(crate) fn oldest_tombstones(&self, max: usize) -> impl Iterator<Item = &(Version, Key)> {
        self.tombstones.iter().take(max)
    }

    /// Returns the tombstones that follow `after`, oldest first.
    pub(crate) fn tombstones_after(
        &self,
        after: Option<(Version, Key)>,
    ) -> impl Iterator<Item = &(Version, Key)> {
        self.tombstones.range((after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded))
    }

    /// Returns the hash sum and the number of the entries in `range`.
    pub(crate) fn sum(&self, range: Range) -> Sum {
        if range.depth <= KEPT_DEPTH {
            return self.sums.get(&range).copied().unwrap_or_default();
        }
        let mut sum = Sum::default();
        for (hash, _, held) in self.within(range, None) {
            sum.sum = sum.sum.wrapping_add(sum_of(hash, held.version));
            sum.count += 1;
        }
        sum
    }

    /// Describes `range` for a peer whose sum differs: lists the entries if they are few or the
    /// range cannot be split, and otherwise gives the subranges' sums (PROTOCOL.md §6.4.2).
    pub(crate) fn contents(&self, range: Range) -> Contents {
        if range.depth >= DEPTH_MAX || self.sum(range).count <= LISTED_MAX as u64 {
            let mut list = self.list(range);
            // Only deliberately colliding keys can exceed this limit. The excess is not compared.
            list.truncate(BATCH_MAX);
            return Contents::Listed(list);
        }
        Contents::Children(range.children().map(|child| self.sum(child).sum).collect())
    }

    /// Returns the key hash and version of every entry in `range`, in hash order.
    pub(crate) fn list(&self, range: Range) -> Vec<Listed> {
        self.within(range, None)
            .map(|(hash, _, held)| Listed { hash, version: held.version })
            .collect()
    }

    /// Returns up to `max` entries of `range` that follow `after` (a hash and its key), in hash
    /// order.
    pub(crate) fn keys(&self, range: Range, after: Option<&(u64, Key)>, max: usize) -> Vec<Entry> {
        let entry = |(_, key, held): (u64, &Key, IndexedVersion)| Entry {
            key: key.clone(),
            version: held.version,
            is_tombstone: held.is_tombstone,
        };
        self.within(range, after).take(max).map(entry).collect()
    }

    fn within(
        &self,
        range: Range,
        after: Option<&(u64, Key)>,
    ) -> impl Iterator<Item = (u64, &Key, IndexedVersion)> {
        // `Key::LEAST`, a single zero byte, sorts before every other key.
        let first = (range.start, Key::LEAST);
        let from = match after {
            Some(place) if *place >= first => Bound::Excluded(place.clone()),
            _ => Bound::Included(first),
        };
        let entries = self.entries.range((from, Bound::Unbounded));
        entries
            .take_while(move |((hash, _), _)| *hash <= range.end())
            .map(|((hash, key), held)| (*hash, key, *held))
    }
}

#[cfg(test)]
mod tests;
