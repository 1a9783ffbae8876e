//! [`Entry`] and [`Change`]: what readers of the registry get.

use std::sync::Arc;

use chinwag::{Bytes, NodeId};

/// One member's value of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Entry {
    /// The key. Several members can have the same one.
    pub key: Arc<str>,
    /// The member that has set the entry.
    pub member: NodeId,
    /// The value.
    pub value: Bytes,
    /// Whether the stream from the member is known to be broken. A copy also lags while this is
    /// `false`: by the network's delay, under load, and until a silent link is noticed.
    pub is_stale: bool,
}

impl Entry {
    /// Returns the value as text, if it is UTF-8.
    pub fn text(&self) -> Option<&str> {
        str::from_utf8(&self.value).ok()
    }
}

/// An item of [`Changes`](crate::Changes).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Change {
    /// An entry is new to the watcher, or has been set since it was last reported.
    Set(Entry),
    /// A reported entry has been removed, or its member is gone.
    Removed {
        /// The entry's key.
        key: Arc<str>,
        /// The member that had set the entry.
        member: NodeId,
    },
    /// The stream from this member is broken. Its entries stay, and may be outdated.
    Stale(NodeId),
    /// The changes that a stale member has caused are all reported: its stream works again, or it
    /// is gone with its entries.
    Fresh(NodeId),
}
