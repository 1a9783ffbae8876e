//! The chunks of the topics' streams.

use chinwag::message;

/// Messages begin at multiples of this, so that they can be read in place.
pub(super) const ALIGN: usize = 16;

/// Bytes that a record or a name adds to its contents, in a chunk and in a queue, at most.
pub(super) const OVERHEAD_LEN: usize = 64;

/// A change of the topics that a reader wants. The source applies it at once, and confirms it.
#[message]
pub(crate) struct Request {
    /// These go first.
    pub(super) dropped: Vec<String>,
    /// In the order of their numbers.
    pub(super) added: Vec<Added>,
    /// Whether the reader has now named all of its topics.
    pub(super) is_complete: bool,
}

#[message]
pub(super) struct Added {
    /// The reader gives a higher number to each topic, also to one that it had before.
    pub(super) number: u64,
    pub(super) topic: String,
}

#[message]
#[derive(Default)]
pub(crate) struct Update {
    pub(super) records: Vec<Record>,
}

#[message]
pub(super) enum Record {
    /// Messages of one topic and type, each at the next multiple of [`ALIGN`] in `bytes`.
    Messages { topic: String, layout: u64, lens: Vec<u32>, bytes: Vec<u8> },
    /// The source sends all later messages of the topics up to `number`. It may have published
    /// earlier ones to the topics whose numbers are in `published`.
    Confirmed { number: u64, published: Vec<u64> },
}

impl Record {
    /// Returns a bound on its bytes in a chunk.
    pub(super) fn len(&self) -> usize {
        OVERHEAD_LEN
            + match self {
                Self::Messages { topic, lens, bytes, .. } => {
                    topic.len() + size_of_val(&lens[..]) + bytes.len()
                }
                Self::Confirmed { published, .. } => size_of_val(&published[..]),
            }
    }
}
