//! [`Recent`]: the changes of a log that are in the journal, and not yet in redb's tables.
//!
//! The body of a record is a sequence of changes, each of which begins with a tag of one byte. An
//! index has 8 bytes, little-endian. The other parts are [`field`]s.
//!
//! | tag | parts | effect |
//! |---|---|---|
//! | 1 | index, entry | makes this the last entry |
//! | 2 | index | removes the entries from the index on |
//! | 3 | index | removes the entries before the index |
//! | 4 | name, value | sets a metadata record |

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::{Buf, BufMut, Bytes};
use chinwag_journal::{Changes, field};
use redb::{Error, WriteTransaction};

use super::tables::{Change, ENTRIES, METADATA_TABLE, MetadataKey};

const APPEND: u8 = 1;
const TRUNCATE: u8 = 2;
const PURGE: u8 = 3;
const METADATA: u8 = 4;

/// The combined effect of consecutive changes, apart from snapshots.
pub(super) struct Recent {
    /// The indices at which earlier entries remain. They are all less than those of `entries`.
    pub(super) kept: Range<u64>,
    pub(super) entries: BTreeMap<u64, Bytes>,
    pub(super) metadata: BTreeMap<String, Bytes>,
}

impl Recent {
    /// Returns changes that only hide the entries outside of `kept`.
    pub(super) fn keeping(kept: Range<u64>) -> Self {
        Self { kept, entries: BTreeMap::new(), metadata: BTreeMap::new() }
    }

    /// Includes the changes that came before these.
    pub(super) fn add_earlier(&mut self, earlier: &Self) {
        let remaining = earlier.entries.range(self.kept.clone());
        self.entries.extend(remaining.map(|(index, entry)| (*index, entry.clone())));
        self.narrow(earlier.kept.clone());

        // A later value of a key replaces an earlier one.
        for (name, value) in &earlier.metadata {
            self.metadata.entry(name.clone()).or_insert_with(|| value.clone());
        }
    }

    /// Removes the entries from the index `start` on.
    fn truncate(&mut self, start: u64) {
        self.narrow(0..start);
        while let Some(last) = self.entries.last_entry()
            && *last.key() >= start
        {
            last.remove();
        }
    }

    /// Also hides the earlier entries outside of `kept`.
    fn narrow(&mut self, kept: Range<u64>) {
        let start = self.kept.start.max(kept.start);
        let end = self.kept.end.min(kept.end);
        // `BTreeMap::range` panics if a range ends before its start.
        self.kept = start..end.max(start);
    }
}

impl Default for Recent {
    fn default() -> Self {
        Self::keeping(0..u64::MAX)
    }
}

impl Changes for Recent {
    fn add(&mut self, mut body: Bytes) -> Option<()> {
        while let Ok(tag) = body.try_get_u8() {
            match tag {
                APPEND => {
                    let index = body.try_get_u64_le().ok()?;
                    self.truncate(index);
                    let entry = field::take(&mut body)?;
                    self.entries.insert(index, entry);
                }
                TRUNCATE => {
                    let start = body.try_get_u64_le().ok()?;
                    self.truncate(start);
                }
                PURGE => {
                    let end = body.try_get_u64_le().ok()?;
                    self.narrow(end..u64::MAX);
                    self.entries = self.entries.split_off(&end);
                }
                METADATA => {
                    let name = field::take_text(&mut body)?;
                    let value = field::take(&mut body)?;
                    self.metadata.insert(name, value);
                }
                _ => return None,
            }
        }
        Some(())
    }

    fn save(&self, writes: &WriteTransaction) -> Result<(), Error> {
        let mut entries = writes.open_table(ENTRIES)?;
        // Even an empty range would read the first entry, which may be large.
        if self.kept.start > 0 {
            entries.retain_in(..self.kept.start, |_, _| false)?;
        }
        entries.retain_in(self.kept.end.., |_, _| false)?;

        for (index, entry) in &self.entries {
            entries.insert(index, &entry[..])?;
        }

        let mut metadata = writes.open_table(METADATA_TABLE)?;
        for (name, value) in &self.metadata {
            metadata.insert(name.as_str(), &value[..])?;
        }
        Ok(())
    }
}

/// Returns the body of a record with `changes`, without the parts of snapshots.
pub(super) fn encode(changes: &[Change]) -> Result<Bytes, Error> {
    let mut body = Vec::new();
    for change in changes {
        match change {
            Change::Append(entries) => {
                for (index, entry) in entries {
                    put_index(&mut body, APPEND, *index);
                    field::put(&mut body, entry)?;
                }
            }
            Change::Truncate(start) => put_index(&mut body, TRUNCATE, *start),
            Change::Purge { end, last_id } => {
                put_index(&mut body, PURGE, *end);
                put_metadata(&mut body, MetadataKey::Purged, last_id)?;
            }
            Change::Metadata(key, value) => put_metadata(&mut body, *key, value)?,
            Change::SnapshotPart(_) => {}
        }
    }
    Ok(body.into())
}

fn put_index(body: &mut Vec<u8>, tag: u8, index: u64) {
    body.put_u8(tag);
    body.put_u64_le(index);
}

fn put_metadata(body: &mut Vec<u8>, key: MetadataKey, value: &[u8]) -> Result<(), Error> {
    body.put_u8(METADATA);
    field::put(body, key.name().as_bytes())?;
    field::put(body, value)
}
