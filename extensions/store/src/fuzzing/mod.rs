//! Entry points for fuzzing only: a keyspace's index without a replica (PROTOCOL.md §6.4.1),
//! and a cluster of honest replicas with one lying replica (§6.6).

mod lying;

pub use crate::fuzzing::lying::{Honest, KEYS};
use crate::model::document::{Entry, Version};
use crate::model::key::Key;
use crate::model::range::Range;
use crate::replica::documents::index::Index;

/// A replica's in-memory index of one keyspace, exposed for fuzzing: the version of each key, and
/// checksums over ranges of key hashes.
#[derive(Debug, Default)]
pub struct Digest(Index);

impl Digest {
    /// Records `entry` in the index, unless its key already has a newer version.
    pub fn put(&mut self, entry: Entry) {
        self.0.put(entry);
    }

    /// Removes `key` if it has exactly `version`, and returns whether it was removed.
    pub fn purge(&mut self, key: &Key, version: Version) -> bool {
        self.0.purge(key, version)
    }

    /// Returns the number of keys with a value, and the number with a tombstone.
    pub fn counts(&self) -> (usize, usize) {
        (self.0.documents(), self.0.tombstones())
    }

    /// Returns the checksum and the number of the keys whose hashes share their first `4 * depth`
    /// bits with `hash`. `depth` must be at most 16.
    pub fn sum(&self, hash: u64, depth: u8) -> (u64, u64) {
        let sum = self.0.sum(Range::around(hash, depth));
        (sum.sum, sum.count)
    }

    /// Returns the version and key of every tombstone, oldest first.
    pub fn tombstones(&self) -> Vec<(Version, Key)> {
        self.0.tombstones_after(None).cloned().collect()
    }
}
