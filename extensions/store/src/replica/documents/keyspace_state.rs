//! [`KeyspaceState`]: the in-memory state of one keyspace, which chooses the versions of local
//! writes.
//!
//! The greater version wins, so the clock alone cannot stamp a write. Suppose that B's clock is an
//! hour ahead, and B writes `k`. A user reads that value on A, and overwrites it. With A's time as
//! its stamp, the new write would lose to the value that it should replace.
//!
//! The invariant is that a new write is later than every version of its key that this replica has
//! held or given out (PROTOCOL.md §6.2.2). So its stamp is the clock's time, raised if necessary
//! above each of these:
//!
//! - The key's version in the index.
//! - The GC watermark. The replica may have purged a tombstone that another replica still holds.
//! - The key's *reserved* version. A local write enters the index only once it is stored, and its
//!   version is reserved until then.
//!
//! The [glossary](crate::glossary) defines the other terms.

use std::collections::BTreeMap;

use chinwag::{NodeId, Timestamp};

use super::index::Index;
use crate::model::document::{Document, Version};
use crate::model::key::Key;

/// The in-memory state of one keyspace: its index, and the timestamps of local writes in progress.
#[derive(Debug, Default)]
pub(crate) struct KeyspaceState {
    pub(crate) index: Index,
    /// Whether a storage call failed with an unknown effect, so that the index must be rebuilt
    /// (PROTOCOL.md §6.1.3).
    pub(crate) is_doubtful: bool,
    /// Whether the index was rebuilt after such a call. It may then list documents that the storage
    /// shows, but has not made durable.
    pub(crate) was_rebuilt: bool,
    /// The latest timestamp of each key's local writes in progress. The key's next write gets a
    /// later one.
    reserved: BTreeMap<Key, Timestamp>,
}

impl KeyspaceState {
    pub(crate) fn of(index: Index) -> Self {
        Self { index, ..Self::default() }
    }

    /// Chooses the version for a new write of `key` by `node`, and reserves it until
    /// [`KeyspaceState::release`]. The timestamp is at least `now`, and after `watermark` and every
    /// known version of the key (PROTOCOL.md §6.2.2). Returns `None` if it would exceed
    /// `Timestamp::MAX` (§6.2.3).
    pub(crate) fn reserve(
        &mut self,
        key: &Key,
        now: Timestamp,
        watermark: Timestamp,
        node: NodeId,
    ) -> Option<Version> {
        let held = self.index.version(key).map(|version| version.stamp);
        let reserved = self.reserved.get(key).copied();
        let latest_known = held.into_iter().chain(reserved).fold(watermark, Timestamp::max);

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
        let mut state = KeyspaceState::default();
        // The clock, the watermark, and the expected timestamp.
        for (now, watermark, want) in
            [(10, 0, 10), (10, 0, 11), (5, 0, 12), (20, 30, 31), (20, 30, 32), (99, 0, 99)]
        {
            let version = state.reserve(&key, stamp(now), stamp(watermark), node);
            assert_eq!(version, Some(Version { stamp: stamp(want), node }), "{now} {watermark}");
        }
        let held = Version { stamp: stamp(500), node: NodeId::new(9) };
        state.index.put(Entry { key: key.clone(), version: held, is_tombstone: true });
        assert_eq!(
            state.reserve(&key, stamp(1), stamp(0), node).map(|version| version.stamp),
            Some(stamp(501))
        );
        let other = Key::from(2);
        assert_eq!(
            state.reserve(&other, stamp(3), stamp(2), node).map(|version| version.stamp),
            Some(stamp(3)),
            "by key"
        );
    }

    #[test]
    fn a_key_at_the_end_of_time_takes_no_more() {
        let key = Key::from(1);
        let node = NodeId::new(1);
        let mut state = KeyspaceState::default();
        let last = Version { stamp: Timestamp::MAX, node };
        assert_eq!(state.reserve(&key, Timestamp::MAX, stamp(0), node), Some(last));
        assert_eq!(state.reserve(&key, stamp(7), stamp(0), node), None);
        state.release(&key, last);
        assert!(state.is_empty());
        state.index.put(Entry { key: key.clone(), version: last, is_tombstone: false });
        assert_eq!(state.reserve(&key, stamp(7), stamp(0), node), None);
        assert!(state.reserve(&Key::from(2), stamp(7), stamp(0), node).is_some(), "other keys do");
    }
}
