//! The chunks of the registry's streams.

use chinwag::message;

/// A part of a *cut*: all changes up to one version of the source. The first cut of a stream has
/// all entries. A reader applies a cut at once, so it only holds states that the source has had.
#[message]
#[derive(Default)]
pub(crate) struct Update {
    /// A later item for a key replaces an earlier one.
    pub(super) items: Vec<Item>,
    /// The source's version, in the last part of a cut.
    pub(super) completes: Option<u64>,
}

#[message]
pub(super) struct Item {
    pub(super) key: String,
    /// `None` for a removed entry.
    pub(super) value: Option<Vec<u8>>,
}

/// The version of the last cut that the reader has applied.
#[message]
pub(crate) struct Ack(pub(super) u64);
