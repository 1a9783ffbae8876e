//! The chunks of the topics' streams.

use chinwag::message;

use crate::limits::{MESSAGE_LEN_MAX, TOPIC_LEN_MAX};
use crate::mesh::protocol::Run;

/// The alignment of each message within a record, in bytes, so that it can be read in place.
pub(super) const ALIGN: usize = 16;

/// An upper bound on the overhead of one record or topic name, in bytes. It is added to the size of
/// the contents when a chunk or a queue is measured.
pub(super) const OVERHEAD_LEN: usize = 64;

/// The maximum total size of the records in one stream chunk, in bytes. A chunk may have 64 KiB.
pub(super) const CHUNK_LEN_MAX: usize = 63 * 1024;
const _: () = assert!(MESSAGE_LEN_MAX + TOPIC_LEN_MAX + 2 * OVERHEAD_LEN <= CHUNK_LEN_MAX);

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
#[derive(Clone)]
pub(super) enum Record {
    /// A batch of messages of one topic and type. `lens` has their lengths, and each message starts
    /// at the next multiple of [`ALIGN`] in `bytes`.
    Messages { topic: String, layout: u64, lens: Vec<u32>, bytes: Vec<u8> },
    /// The publisher's acknowledgement of the subscribed topics numbered up to `number`: it sends
    /// all their later messages. `published` has the numbers of the newly added topics to which it
    /// may have published earlier, so the subscriber may have missed messages.
    Confirmed { number: u64, published: Vec<u64> },
}

/// Asks a member which of these publishers it knows to have ended.
#[message(name = "ended", reply = Vec<Run>, idempotent)]
pub(super) struct WhichEnded(pub(super) Vec<Run>);

impl Record {
    /// Returns an upper bound on the record's encoded size, in bytes.
    pub(super) fn len(&self) -> usize {
        let contents_len = match self {
            Self::Messages { topic, lens, bytes, .. } => {
                topic.len() + size_of_val(&lens[..]) + bytes.len()
            }
            Self::Confirmed { published, .. } => size_of_val(&published[..]),
        };
        OVERHEAD_LEN + contents_len
    }

    /// Returns the topic of a batch of messages, or `None` for a confirmation.
    pub(super) fn topic(&self) -> Option<&str> {
        let Self::Messages { topic, .. } = self else { return None };
        Some(topic)
    }

    /// Adds `message` to this batch, if it has the same topic and type and the batch still fits
    /// into a chunk. Returns whether it did.
    pub(super) fn try_append(&mut self, message: Publication<'_>) -> bool {
        self.try_extend(message.topic, message.layout, &[message.len()], message.bytes)
    }

    /// Adds the messages of `other` to this batch, on the conditions of [`Record::try_append`].
    pub(super) fn try_merge(&mut self, other: &Self) -> bool {
        let Self::Messages { topic, layout, lens, bytes } = other else { return false };
        self.try_extend(topic, *layout, lens, bytes)
    }

    fn try_extend(&mut self, to: &str, of: u64, more_lens: &[u32], more_bytes: &[u8]) -> bool {
        let len = self.len() + ALIGN + size_of_val(more_lens) + more_bytes.len();
        let Self::Messages { topic, layout, lens, bytes } = self else { return false };
        if len > CHUNK_LEN_MAX || (topic.as_str(), *layout) != (to, of) {
            return false;
        }

        bytes.resize(bytes.len().next_multiple_of(ALIGN), 0);
        bytes.extend_from_slice(more_bytes);
        lens.extend_from_slice(more_lens);
        true
    }
}

/// An encoded message that is being published, with its topic.
#[derive(Clone, Copy)]
pub(super) struct Publication<'a> {
    pub(super) topic: &'a str,
    /// The fingerprint of the message's type, by which a subscriber detects a type mismatch.
    pub(super) layout: u64,
    pub(super) bytes: &'a [u8],
}

impl Publication<'_> {
    pub(super) fn len(&self) -> u32 {
        u32::try_from(self.bytes.len()).expect("a message has at most MESSAGE_LEN_MAX bytes")
    }
}

impl From<Publication<'_>> for Record {
    fn from(message: Publication<'_>) -> Self {
        let topic = message.topic.to_owned();
        let layout = message.layout;
        Self::Messages { topic, layout, lens: vec![message.len()], bytes: message.bytes.to_vec() }
    }
}
