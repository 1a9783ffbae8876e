//! [`Backlog`]: the queue of messages and confirmations not yet sent to one subscribing member.

use std::collections::VecDeque;
use std::sync::Arc;

use chinwag::Bytes;

use super::wire::{CHUNK_LEN_MAX, Record, Update};
use crate::mesh::protocol::encode;

/// The size of a record, in bytes, from which it is encoded as a chunk of its own. All streams then
/// share that chunk. Smaller records are combined for each stream, to save chunks.
const OWN_CHUNK_LEN_MIN: usize = 16 * 1024;

/// The number of records for which an empty queue keeps memory.
const KEPT_CAPACITY: usize = 128;

/// The reaction of a publisher to a member whose send queue is full. Each kind has its own share of
/// the queue, so that neither can fill it for the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WhenFull {
    /// The publisher waits for space.
    Wait,
    /// The publisher ends the member's stream, which gives its subscriptions a gap.
    Disconnect,
}

/// A record in the send queues of any number of members. Each queue only points to it.
#[derive(Clone)]
pub(super) struct SharedRecord {
    contents: Contents,
    /// An upper bound on the encoded size, in bytes.
    len: usize,
    when_full: WhenFull,
}

#[derive(Clone)]
enum Contents {
    /// An encoded `Update` that has only this record.
    Chunk(Bytes),
    Small(Record),
}

impl SharedRecord {
    pub(super) fn new(record: Record, when_full: WhenFull) -> Arc<Self> {
        let len = record.len();
        let contents = match len {
            OWN_CHUNK_LEN_MIN.. => Contents::Chunk(encode(&Update { records: vec![record] })),
            _ => Contents::Small(record),
        };
        Arc::new(Self { contents, len, when_full })
    }
}

#[derive(Default)]
pub(super) struct Backlog {
    records: VecDeque<Arc<SharedRecord>>,
    /// The total size of the records, in bytes, indexed by their `WhenFull`.
    lens: [usize; 2],
}

impl Backlog {
    pub(super) fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    /// Returns the total size, in bytes, of the records that were queued with `when_full`.
    pub(super) fn len(&self, when_full: WhenFull) -> usize {
        self.lens[when_full as usize]
    }

    pub(super) fn push(&mut self, record: Arc<SharedRecord>) {
        self.lens[record.when_full as usize] += record.len;
        self.records.push_back(record);
    }

    /// Removes as many of the oldest records as fit into one chunk, and returns that chunk.
    pub(super) fn pop_chunk(&mut self) -> Option<Bytes> {
        let mut records = Vec::<Record>::new();
        let mut len = 0;
        while let Some(next) = self.records.front() {
            // The first record is always taken. An encoded chunk cannot join other records.
            len += next.len;
            let fits = len <= CHUNK_LEN_MAX && matches!(next.contents, Contents::Small(_));
            if !fits && !records.is_empty() {
                break;
            }

            let next = self.records.pop_front()?;
            self.lens[next.when_full as usize] -= next.len;
            if let (Contents::Small(record), Some(last)) = (&next.contents, records.last_mut())
                && last.try_merge(record)
            {
                continue;
            }
            match Arc::unwrap_or_clone(next).contents {
                Contents::Chunk(chunk) => return Some(chunk),
                Contents::Small(record) => records.push(record),
            }
        }

        if self.records.is_empty() {
            self.records.shrink_to(KEPT_CAPACITY);
        }
        if records.is_empty() { None } else { Some(encode(&Update { records })) }
    }
}
