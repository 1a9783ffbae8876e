//! [`Tail`]: the last entries of a log, in memory.

use std::collections::BTreeMap;
use std::ops::Range;

use chinwag::Bytes;

/// Bytes of entries that stay in memory after they were saved, for the followers and the state
/// machine. Older ones are read from the file.
const KEPT_LEN_MAX: usize = 1 << 20;

/// The range of a log's indices, and its last entries, which include all that are not saved yet.
pub(super) struct Tail {
    indices: Range<u64>,
    /// The encoded entries by index, each with the number of the transaction that saves it.
    entries: BTreeMap<u64, (Bytes, u64)>,
    /// The bytes of `entries`.
    len: usize,
}

impl Tail {
    /// Returns the tail of a file that holds these indices.
    pub(super) fn new(indices: Range<u64>) -> Self {
        Self { indices, entries: BTreeMap::new(), len: 0 }
    }

    pub(super) fn last_index(&self) -> Option<u64> {
        self.indices.clone().next_back()
    }

    pub(super) fn push(&mut self, index: u64, entry: Bytes, transaction: u64) {
        let start = if self.indices.is_empty() { index } else { self.indices.start };
        self.indices = start..index + 1;

        self.len += entry.len();
        if let Some((replaced, _)) = self.entries.insert(index, (entry, transaction)) {
            self.len -= replaced.len();
        }
    }

    /// Removes the entries outside of `kept`.
    pub(super) fn retain(&mut self, kept: Range<u64>) {
        self.indices = self.within(&kept);
        self.entries.retain(|index, _| kept.contains(index));
        self.len = self.entries.values().map(|(entry, _)| entry.len()).sum();
    }

    /// Records that the transaction with this number is on the disk, and evicts the oldest saved
    /// entries beyond `KEPT_LEN_MAX` bytes.
    pub(super) fn saved(&mut self, transaction: u64) {
        while self.len > KEPT_LEN_MAX
            && let Some(first) = self.entries.first_entry()
        {
            // An entry that is not saved yet cannot be read from the file, so it must stay.
            let &(_, saved_by) = first.get();
            if saved_by > transaction {
                break;
            }

            let (entry, _) = first.remove();
            self.len -= entry.len();
        }
    }

    /// Returns the part of `wanted` that must be read from the file, and the entries after it.
    pub(super) fn read(&self, wanted: &Range<u64>) -> (Range<u64>, Vec<Bytes>) {
        let wanted = self.within(wanted);
        let first_in_memory = self.entries.first_key_value().map_or(u64::MAX, |(&index, _)| index);
        let older = wanted.start..wanted.end.min(first_in_memory);

        let recent = self.entries.range(wanted.clone()).map(|(_, (entry, _))| entry.clone());
        (older, recent.collect())
    }

    /// Returns the indices in `range` that the log has.
    fn within(&self, range: &Range<u64>) -> Range<u64> {
        let start = self.indices.start.max(range.start);
        let end = self.indices.end.min(range.end);
        // `BTreeMap::range` panics if a range ends before its start.
        start..end.max(start)
    }
}
