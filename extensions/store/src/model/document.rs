//! [`Document`], and the [`Version`] that orders the writes of one key.

use std::fmt;

use chinwag::{Bytes, NodeId, Timestamp};

use crate::model::key::Key;

/// The version of a write: its timestamp, then the writer's id to break ties. Of two writes to one
/// key, the greater version wins (PROTOCOL.md §6.2.1). Every write has a unique version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Version {
    /// The time of the write by the clock of `node`, raised if necessary to exceed earlier
    /// versions.
    pub stamp: Timestamp,
    /// The id of the node that made the write.
    pub node: NodeId,
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.stamp, self.node)
    }
}

/// The result of one write to a key: a version, and a value or a tombstone (the record of a
/// delete).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Document {
    /// The version of the write that made this document.
    pub version: Version,
    /// The written value, or `None` for a tombstone, which records that the key was deleted.
    pub value: Option<Bytes>,
}

impl Document {
    /// Returns whether the write was a delete.
    pub const fn is_tombstone(&self) -> bool {
        self.value.is_none()
    }

    /// Returns the `Entry` for this document under `key`: its version and whether it is a
    /// tombstone, without the value.
    pub const fn entry(&self, key: Key) -> Entry {
        Entry { key, version: self.version, is_tombstone: self.is_tombstone() }
    }
}

/// The key and version of a document, without its value. Storage scans and the in-memory index use
/// it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The key of the document.
    pub key: Key,
    /// The version of the latest write to the key.
    pub version: Version,
    /// Whether the latest write was a delete.
    pub is_tombstone: bool,
}
