//! [`Backlog`]: the queue of messages and confirmations not yet sent to one subscribing member.

use std::collections::VecDeque;

use super::wire::{ALIGN, OVERHEAD_LEN, Record, Update};
use crate::limits::{MESSAGE_LEN_MAX, TOPIC_LEN_MAX};

/// The maximum total size of the records in one stream chunk, in bytes. A chunk may have 64 KiB.
const CHUNK_LEN_MAX: usize = 63 * 1024;
const _: () = assert!(MESSAGE_LEN_MAX + TOPIC_LEN_MAX + 2 * OVERHEAD_LEN <= CHUNK_LEN_MAX);

/// An encoded message that is being published, with its topic.
#[derive(Clone, Copy)]
pub(super) struct Message<'a> {
    pub(super) topic: &'a str,
    /// The fingerprint of the message's type, by which a subscriber detects a type mismatch.
    pub(super) layout: u64,
    pub(super) bytes: &'a [u8],
}

impl Message<'_> {
    pub(super) fn len(&self) -> u32 {
        u32::try_from(self.bytes.len()).expect("a message has at most MESSAGE_LEN_MAX bytes")
    }
}

#[derive(Default)]
pub(super) struct Backlog {
    records: VecDeque<Record>,
    len: usize,
}

impl Backlog {
    /// Returns the total size of the queued records, in bytes.
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn push(&mut self, record: Record) {
        self.len += record.len();
        self.records.push_back(record);
    }

    /// Queues `message`. Appends it to the last record if that has the same topic and type and
    /// still fits into a chunk, and otherwise starts a new record.
    pub(super) fn push_message(&mut self, message: Message<'_>) {
        if let Some(last) = self.records.back_mut()
            && let before = last.len()
            && before + OVERHEAD_LEN + message.bytes.len() <= CHUNK_LEN_MAX
            && let Record::Messages { topic, layout, lens, bytes } = last
            && (topic.as_str(), *layout) == (message.topic, message.layout)
        {
            bytes.resize(bytes.len().next_multiple_of(ALIGN), 0);
            bytes.extend_from_slice(message.bytes);
            lens.push(message.len());
            self.len += last.len() - before;
            return;
        }
        self.push(Record::Messages {
            topic: message.topic.to_owned(),
            layout: message.layout,
            lens: vec![message.len()],
            bytes: message.bytes.to_vec(),
        });
    }

    pub(super) fn pop_chunk(&mut self) -> Option<Update> {
        let mut len = 0;
        let fits = |record: &&Record| {
            len += record.len();
            len <= CHUNK_LEN_MAX
        };
        let count = self.records.iter().take_while(fits).count();
        let records: Vec<_> = self.records.drain(..count).collect();
        self.len -= records.iter().map(Record::len).sum::<usize>();
        (count > 0).then_some(Update { records })
    }
}
