//! Reads of a store's file. Each asks the journal's changes first, and then redb's tables.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};

use chinwag::{Bytes, Timestamp};
use redb::Error;

use super::cursor::DocumentCursor;
use super::layout::{self, TableReader};
use super::recent::Database;
use crate::model::document::{Document, Entry, Version};
use crate::model::key::Key;
use crate::storage::collect_within;

/// Returns the sorted names of the keyspaces that have a key.
pub(super) fn keyspaces(database: &Database) -> Result<Vec<String>, Error> {
    let mut candidates = BTreeSet::new();
    let reads = database.read(|recent| candidates.extend(recent.keyspaces.keys().cloned()))?;
    candidates.extend(TableReader::new(&reads)?.keyspaces()?);

    // The journal may have removed all keys of a candidate.
    let mut names = Vec::new();
    for name in candidates {
        if !scan(database, &name, None, 1)?.is_empty() {
            names.push(name);
        }
    }
    Ok(names)
}

/// Returns the first `max` entries after the key `after`, in order.
pub(super) fn scan(
    database: &Database,
    keyspace: &str,
    after: Option<&Key>,
    max: usize,
) -> Result<Vec<Entry>, Error> {
    let mut changed = BTreeMap::new();
    let reads = database.read(|recent| {
        let Some(documents) = recent.keyspaces.get(keyspace) else { return };

        // The result ends at the latest with the last of `max` keys that are known to exist.
        let mut existing = 0;
        let from = after.map_or(Unbounded, Excluded);
        for (key, document) in documents.range::<Key, _>((from, Unbounded)) {
            if existing == max {
                break;
            }

            // The newest changes are visited first, so a key that is in `changed` keeps its entry.
            let found =
                document.as_ref().map(|document| (document.version, document.is_tombstone()));
            let newest = changed.entry(key.clone()).or_insert(found);
            if newest.is_some() {
                existing += 1;
            }
        }
    })?;

    // A change in the journal replaces the key's row in the tables.
    let is_unchanged = |key: &Key| !changed.contains_key(key);
    let mut entries = TableReader::new(&reads)?.scan(keyspace, after, max, is_unchanged)?;
    for (key, found) in changed {
        if let Some((version, is_tombstone)) = found {
            entries.push(Entry { key, version, is_tombstone });
        }
    }

    // This sort merges two sorted runs in linear time.
    entries.sort_by(|a, b| a.key.cmp(&b.key));
    entries.truncate(max);
    Ok(entries)
}

/// Returns the documents of the first `keys`, until their values reach `len_max` bytes.
pub(super) fn documents(
    database: &Database,
    keyspace: &str,
    keys: &[Key],
    len_max: usize,
) -> Result<Vec<Option<Document>>, Error> {
    let places = Vec::from_iter(keys.iter().map(|key| (keyspace, key)));
    // A value is copied, so that a caller who keeps it does not keep its whole record.
    let copy = |document: &Document| Document {
        version: document.version,
        value: document.value.as_deref().map(Bytes::copy_from_slice),
    };

    let (changes, reader) = look_up(database, &places)?;
    let mut cursor = DocumentCursor::new(&reader);
    let documents = changes.into_iter().zip(keys).map(|(change, key)| match change {
        Some(document) => Ok(document.as_ref().map(copy)),
        None => cursor.get(keyspace, key),
    });
    collect_within(documents, len_max)
}

/// Returns the version of each key, which is given with its keyspace.
pub(super) fn versions(
    database: &Database,
    places: &[(&str, &Key)],
) -> Result<Vec<Option<Version>>, Error> {
    let (changes, reader) = look_up(database, places)?;
    let versions = changes.into_iter().zip(places).map(|(change, (keyspace, key))| match change {
        Some(document) => Ok(document.map(|document| document.version)),
        None => reader.version(keyspace, key),
    });
    versions.collect()
}

/// Returns a stamp that no stored document exceeds.
pub(super) fn latest_stamp(database: &Database) -> Result<Timestamp, Error> {
    let mut latest = Timestamp::default();
    let reads = database.read(|recent| {
        for document in recent.keyspaces.values().flat_map(BTreeMap::values).flatten() {
            latest = latest.max(document.version.stamp);
        }
    })?;
    Ok(latest.max(TableReader::new(&reads)?.latest_stamp()?))
}

pub(super) fn mark(database: &Database, name: &str) -> Result<Option<Bytes>, Error> {
    let mut mark = None;
    let reads = database.read(|recent| {
        if mark.is_none() {
            mark = recent.marks.get(name).cloned();
        }
    })?;
    if mark.is_some() { Ok(mark) } else { layout::mark(&reads, name) }
}

/// A key's newest change in the journal: its document, or `None` if it was removed.
type LatestChange = Option<Document>;

/// Returns the change of each of `places` that has one, and the tables as of the same moment.
fn look_up(
    database: &Database,
    places: &[(&str, &Key)],
) -> Result<(Vec<Option<LatestChange>>, TableReader), Error> {
    let mut changes = vec![None; places.len()];
    let reads = database.read(|recent| {
        for (change, &(keyspace, key)) in changes.iter_mut().zip(places) {
            if change.is_none() {
                let changed = recent.keyspaces.get(keyspace);
                *change = changed.and_then(|changed| changed.get(key)).cloned();
            }
        }
    })?;

    Ok((changes, TableReader::new(&reads)?))
}
