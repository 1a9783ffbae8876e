//! The chunks of the registry's streams.

use chinwag::message;

/// One chunk of a *cut*: a batch of all changes to the sender's entries up to one version. A
/// stream's first cut has all entries. The receiver applies a cut atomically, so it only holds
/// states that the sender has had.
#[message]
#[derive(Default)]
pub(crate) struct Update {
    /// The entries that were set or removed. A later item for a key replaces an earlier one.
    pub(super) items: Vec<ChangedEntry>,
    /// The sender's version if this is the last chunk of the cut, and otherwise `None`.
    pub(super) completes: Option<u64>,
}

#[message]
pub(super) struct ChangedEntry {
    pub(super) key: String,
    /// The new value, or `None` if the entry was removed.
    pub(super) value: Option<Vec<u8>>,
}

/// A reader's acknowledgement that it has applied all of the sender's changes up to this version.
#[message]
pub(crate) struct Ack(pub(super) u64);
