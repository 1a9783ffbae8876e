//! [`Entry`] and [`Change`]: the results of reading and watching the registry.

use std::sync::Arc;

use chinwag::cluster::Epoch;
use chinwag::error::Malformed;
use chinwag::messages::{Described, Payload};
use chinwag::{Bytes, NodeId, View};

/// The identity of a registry entry: its key, and the member that set it.
pub(super) type Place = (Arc<str>, NodeId);

/// One member's value of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Entry {
    /// The key. Several members can have the same one.
    pub key: Arc<str>,
    /// The member that has set the entry.
    pub member: NodeId,
    /// The epoch of that member, which changes when it restarts.
    pub epoch: Epoch,
    /// The value.
    pub value: Bytes,
    /// Whether the stream from the member is known to be broken, so that the value may be outdated.
    /// Even if this is `false`, the value can lag: by network delay, under load, or until a dead
    /// link is detected.
    pub is_stale: bool,
}

impl Entry {
    /// Returns the value as text, if it is UTF-8.
    pub fn text(&self) -> Option<&str> {
        str::from_utf8(&self.value).ok()
    }

    /// Returns the value as the view that [`Registry::set_view`](crate::Registry::set_view) has
    /// set.
    ///
    /// # Errors
    /// As [`View::from_stored`]: the member's type has another layout, or the value is not valid.
    pub fn view<T: Payload + Described>(&self) -> Result<View<T>, Malformed> {
        View::from_stored(self.value.clone())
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
    /// This member is no longer stale: its stream works again, or it is gone and its entries are
    /// removed. All resulting changes were reported before this item.
    Fresh(NodeId),
}
