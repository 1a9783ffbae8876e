//! The chunks of the topics' streams.

use chinwag::message;

/// The alignment of each message within a record, in bytes, so that it can be read in place.
pub(super) const ALIGN: usize = 16;

/// An upper bound on the overhead of one record or topic name, in bytes. It is added to the size of
/// the contents when a chunk or a queue is measured.
pub(super) const OVERHEAD_LEN: usize = 64;

/// A change to the topics that a member subscribes to. The publisher applies it at once, and
/// replies with `Record::Confirmed`.
#[message]
pub(crate) struct Request {
    /// The topics to unsubscribe from. They are applied before `added`.
    pub(super) dropped: Vec<String>,
    /// The topics to subscribe to, sorted by their numbers.
    pub(super) added: Vec<Added>,
    /// Whether the subscriber has now sent all of its current topics.
    pub(super) is_complete: bool,
}

#[message]
pub(super) struct Added {
    /// The subscriber's sequence number for the topic, which confirmations refer to. A topic that
    /// is dropped and subscribed to again gets a new, higher number.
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
    /// A batch of messages of one topic and type. `lens` has their lengths, and each message starts
    /// at the next multiple of [`ALIGN`] in `bytes`.
    Messages { topic: String, layout: u64, lens: Vec<u32>, bytes: Vec<u8> },
    /// The publisher's acknowledgement of the subscribed topics numbered up to `number`: it sends
    /// all their later messages. `published` has the numbers of the newly added topics to which it
    /// may have published earlier, so the subscriber may have missed messages.
    Confirmed { number: u64, published: Vec<u64> },
}

impl Record {
    /// Returns an upper bound on the record's encoded size, in bytes.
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
