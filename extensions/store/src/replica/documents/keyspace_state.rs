//! [`Shelf`]: the in-memory state of one keyspace.
//!
//! A new write is later than the floor, so it wins over a tombstone that another replica still
//! holds.
//!
//! The [glossary](crate::glossary) defines the terms.

use std::collections::BTreeMap;

use chinwag::{NodeId, Timestamp};

use super::index::Index;
use crate::model::document::{Document, Version};
use crate::model::key::Key;

/// The in-memory state of one keyspace: its index, and the timestamps of local writes in progress.
#[derive(Debug, Default)]
pub(crate) struct Shelf {
    pub(crate) index: Index,
    /// Whether a storage call failed with an unknown effect, so that the index must be rebuilt
    /// (PROTOCOL.md §6.1.3).
    pub(crate) is_doubtful: bool,
    /// Whether the index was rebuilt after such a call. Its entries may then not be durable.
    pub(crate) was_rebuilt: bool,
    /// The latest timestamp of each key's local writes in progress. The key's next write gets a
    /// later one.
    reserved: BTreeMap<Key, Timestamp>,
}

impl Shelf {
    pub(crate) fn of(index: Index) -> Self {
        Self { index, ..Self::default() }
    }

    /// Chooses the version for a new write of `key` by `node`, and reserves it until
    /// [`Shelf::release`]. The timestamp is at least `now`, and after `floor` and every known
    /// version of the key (PROTOCOL.md §6.2.2). Returns `None` if it would exceed `Timestamp::MAX`
    /// (§6.2.3).
    pub(crate) fn reserve(
        &mut self,
        key: &Key,
        now: Timestamp,
        floor: Timestamp,
        node: NodeId,
    ) -> Option<Version> {
        let held = self.index.version(key).map(|version| version.stamp);
        let reserved = self.reserved.get(key).copied();
        let latest_known = held.into_iter().chain(reserved).fold(floor, Timestamp::max);

        let stamp = now.max(Timestamp::from_raw(latest_known.get().saturating_add(1)));
        if stamp > Timestamp::MAX {
            return None;
        }

        self.reserved.insert(key.clone(), stamp);
        Some(Version { stamp, node })
    }

    /// Ends the reservation of `version` for `key`, after the write was stored or has failed.
    pub(crate) fn release(&mut self, key: &Key, version: Version) {
        // A later write of the key may have replaced the reservation, and still needs it.
        if self.reserved.get(key) == Some(&version.stamp) {
            self.reserved.remove(key);
        }
    }

    /// Ends the reservations of the versions of `documents`.
    pub(crate) fn release_all(&mut self, documents: &[(Key, Document)]) {
        for (key, document) in documents {
            self.release(key, document.version);
        }
    }

    /// Returns whether the index has exactly the version of `document` for `key`.
    pub(crate) fn is_current(&self, key: &Key, document: &Document) -> bool {
        self.index.version(key) == Some(document.version)
    }

    /// Returns whether the keyspace has no entries, no local write in progress, and a reliable
    /// index.
    pub(crate) fn is_empty(&self) -> bool {
        self.index.is_empty() && self.reserved.is_empty() && !self.is_doubtful
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::document::Entry;

    fn stamp(raw: u64) -> Timestamp {
        Timestamp::from_raw(raw)
    }

    #[test]
    fn a_write_is_past_all_that_the_replica_knows_of() {
        let key = Key::from(1);
        let node = NodeId::new(1);
        let mut shelf = Shelf::default();
        // The clock, the floor, and the expected timestamp.
        for (now, floor, want) in
            [(10, 0, 10), (10, 0, 11), (5, 0, 12), (20, 30, 31), (20, 30, 32), (99, 0, 99)]
        {
            let version = shelf.reserve(&key, stamp(now), stamp(floor), node);
            assert_eq!(version, Some(Version { stamp: stamp(want), node }), "{now} {floor}");
        }
        let held = Version { stamp: stamp(500), node: NodeId::new(9) };
        shelf.index.put(Entry { key: key.clone(), version: held, is_tombstone: true });
        assert_eq!(
            shelf.reserve(&key, stamp(1), stamp(0), node).map(|version| version.stamp),
            Some(stamp(501))
        );
        let other = Key::from(2);
        assert_eq!(
            shelf.reserve(&other, stamp(3), stamp(2), node).map(|version| version.stamp),
            Some(stamp(3)),
            "by key"
        );
    }

    #[test]
    fn a_key_at_the_end_of_time_takes_no_more() {
        let key = Key::from(1);
        let node = NodeId::new(1);
        let mut shelf = Shelf::default();
        let last = Version { stamp: Timestamp::MAX, node };
        assert_eq!(shelf.reserve(&key, Timestamp::MAX, stamp(0), node), Some(last));
        assert_eq!(shelf.reserve(&key, stamp(7), stamp(0), node), None);
        shelf.release(&key, last);
        assert!(shelf.is_empty());
        shelf.index.put(Entry { key: key.clone(), version: last, is_tombstone: false });
        assert_eq!(shelf.reserve(&key, stamp(7), stamp(0), node), None);
        assert!(shelf.reserve(&Key::from(2), stamp(7), stamp(0), node).is_some(), "other keys do");
    }
}
