//! [`RecentWrites`]: the changes of a store that are in the journal, and not yet in redb's tables.
//!
//! The body of a record is a sequence of changes, each of which begins with a tag of one byte. A
//! version is a timestamp and a node id of 8 bytes each, little-endian. The other parts are
//! [`field`]s. Versions are compared before a record is written, so each change applies.
//!
//! | tag | parts | effect |
//! |---|---|---|
//! | 1 | keyspace, key, version, value | stores a value |
//! | 2 | keyspace, key, version | stores a tombstone |
//! | 3 | keyspace, key | removes the key |
//! | 4 | name, value | sets a mark |

use std::collections::BTreeMap;
use std::ops::Bound::{Included, Unbounded};
use std::ops::Range;
use std::sync::OnceLock;

use bytes::{Buf, BufMut, Bytes};
use chinwag::{NodeId, Timestamp};
use chinwag_journal::{Changes, Journal, field};
use redb::{Error, WriteTransaction};

use super::layout::WriteTables;
use crate::model::document::{Document, Version};
use crate::model::key::Key;

const VALUE: u8 = 1;
const TOMBSTONE: u8 = 2;
const REMOVAL: u8 = 3;
const MARK: u8 = 4;

/// The keys in one part of a checkpoint. In a large store each rewrites two pages, so a part takes
/// 4 MiB, and a third of a second on a disk of 3,000 operations a second.
const PART_KEYS: usize = 512;

/// The open file of a store.
pub(super) type Database = Journal<RecentWrites>;

/// The combined effect of consecutive writes.
#[derive(Default)]
pub(super) struct RecentWrites {
    /// The changed keys of each keyspace. A key that was removed has `None`.
    pub(super) keyspaces: BTreeMap<String, BTreeMap<Key, Option<Document>>>,
    pub(super) marks: BTreeMap<String, Bytes>,
    /// The keyspace and key at which each part but the first begins, so that a checkpoint resumes
    /// there. They are found when first needed, and forgotten with each change.
    part_starts: OnceLock<Vec<(String, Key)>>,
}

impl RecentWrites {
    /// Combines `changes`, which are oldest first. Returns the deletes and purges, and then the
    /// rest, because on a full disk the former make room for the latter.
    pub(super) fn removals_first(changes: &[&Self]) -> Vec<Self> {
        let mut latest = BTreeMap::new();
        let mut removals = Self::default();
        let mut rest = Self::default();
        for recent in changes {
            latest.extend(recent.documents_from(None));
            rest.marks.extend(recent.marks.clone());
        }

        for ((keyspace, key), document) in latest {
            let is_removal = document.is_none_or(Document::is_tombstone);
            let group = if is_removal { &mut removals } else { &mut rest };
            let documents = group.keyspaces.entry(keyspace.to_owned()).or_default();
            documents.insert(key.clone(), document.cloned());
        }

        if removals.keyspaces.is_empty() { vec![rest] } else { vec![removals, rest] }
    }

    /// Returns the changed keys in the order of redb's tables, so that neighbours share pages. They
    /// begin at the keyspace and key `start`, or else at the first key.
    fn documents_from<'a>(
        &'a self,
        start: Option<&'a (String, Key)>,
    ) -> impl Iterator<Item = ((&'a str, &'a Key), Option<&'a Document>)> {
        let first_keyspace = start.map_or(Unbounded, |(keyspace, _)| Included(keyspace));
        let keyspaces = self.keyspaces.range::<String, _>((first_keyspace, Unbounded));

        keyspaces.flat_map(move |(keyspace, documents)| {
            let first_key = match start {
                Some((name, key)) if name == keyspace => Included(key),
                _ => Unbounded,
            };
            documents.range::<Key, _>((first_key, Unbounded)).map(|(key, document)| {
                #[cfg(test)]
                tests::count_step();
                ((keyspace.as_str(), key), document.as_ref())
            })
        })
    }

    /// Returns the keyspace and key at which `part` begins, or `None` for the first part.
    fn start_of(&self, part: usize) -> Option<&(String, Key)> {
        let position = part.checked_sub(1)?;
        let starts = self.part_starts.get_or_init(|| {
            let firsts = self.documents_from(None).skip(PART_KEYS).step_by(PART_KEYS);
            firsts.map(|((keyspace, key), _)| (keyspace.to_owned(), key.clone())).collect()
        });
        Some(&starts[position])
    }
}

impl Changes for RecentWrites {
    fn add(&mut self, mut body: Bytes) -> Option<()> {
        self.part_starts.take();

        while let Ok(tag) = body.try_get_u8() {
            let name = field::take_text(&mut body)?;
            if tag == MARK {
                self.marks.insert(name, field::take(&mut body)?);
                continue;
            }

            let key = Key::try_from(&field::take(&mut body)?[..]).ok()?;
            let document = match tag {
                VALUE => {
                    let version = take_version(&mut body)?;
                    let value = field::take(&mut body)?;
                    Some(Document { version, value: Some(value) })
                }
                TOMBSTONE => Some(Document { version: take_version(&mut body)?, value: None }),
                REMOVAL => None,
                _ => return None,
            };
            self.keyspaces.entry(name).or_default().insert(key, document);
        }
        Some(())
    }

    fn save(&self, writes: &WriteTransaction) -> Result<(), Error> {
        self.save_parts(0..self.parts(), writes)
    }

    fn parts(&self) -> usize {
        let keys: usize = self.keyspaces.values().map(BTreeMap::len).sum();
        keys.div_ceil(PART_KEYS).max(1)
    }

    fn save_parts(&self, parts: Range<usize>, writes: &WriteTransaction) -> Result<(), Error> {
        let mut tables = WriteTables::open(writes)?;
        let documents = self.documents_from(self.start_of(parts.start));
        for ((keyspace, key), document) in documents.take(parts.len() * PART_KEYS) {
            tables.set(keyspace, key, document)?;
        }

        // The marks belong to the last part.
        if parts.end == self.parts() {
            for (name, mark) in &self.marks {
                tables.set_mark(name, mark)?;
            }
        }
        Ok(())
    }
}

fn take_version(body: &mut Bytes) -> Option<Version> {
    let stamp = Timestamp::from_raw(body.try_get_u64_le().ok()?);
    let node = NodeId::new(body.try_get_u64_le().ok()?);
    Some(Version { stamp, node })
}

/// Appends the change that stores `document` under `key`, or else removes the key.
pub(super) fn put_document(
    body: &mut Vec<u8>,
    keyspace: &str,
    key: &Key,
    document: Option<&Document>,
) -> Result<(), Error> {
    let tag = match document {
        Some(Document { value: Some(_), .. }) => VALUE,
        Some(_) => TOMBSTONE,
        None => REMOVAL,
    };
    body.put_u8(tag);
    field::put(body, keyspace.as_bytes())?;
    field::put(body, key.as_bytes())?;

    let Some(Document { version, value }) = document else { return Ok(()) };
    body.put_u64_le(version.stamp.get());
    body.put_u64_le(version.node.get());
    if let Some(value) = value {
        field::put(body, value)?;
    }
    Ok(())
}

/// Appends the change that sets a mark.
pub(super) fn put_mark(body: &mut Vec<u8>, name: &str, mark: &[u8]) -> Result<(), Error> {
    body.put_u8(MARK);
    field::put(body, name.as_bytes())?;
    field::put(body, mark)
}

#[cfg(test)]
mod tests;
