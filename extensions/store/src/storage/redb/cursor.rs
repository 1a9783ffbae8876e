//! [`DocumentCursor`]: reads one document after another from redb's tables.
//!
//! A scan, an export and a watcher ask for neighbouring keys in ascending order. A descent from the
//! root for each of them would get slower as the tables grow.

use std::ops::Bound;

use chinwag::Bytes;
use redb::{AccessGuard, Cursor, Error, ReadOnlyTable, ReadableTable as _, Value};

use super::layout::{self, RowKey, StoredVersion, TableReader};
use crate::model::document::Document;
use crate::model::key::Key;

/// A position in the versions and in the values.
pub(super) struct DocumentCursor<'a> {
    versions: Rows<'a, StoredVersion>,
    values: Rows<'a, &'static [u8]>,
}

impl<'a> DocumentCursor<'a> {
    pub(super) const fn new(reader: &'a TableReader) -> Self {
        let versions = Rows { table: &reader.versions, cursor: None };
        let values = Rows { table: &reader.values, cursor: None };
        Self { versions, values }
    }

    /// Returns the document of `key`. Keys may come in any order, but the one that follows the
    /// previous key in the tables is the cheapest.
    pub(super) fn get(&mut self, keyspace: &str, key: &Key) -> Result<Option<Document>, Error> {
        let place = (keyspace, key.as_bytes());

        let mut row = self.versions.step_to(place)?;
        if row.is_none() {
            // The next value is another key's, and reading it would be costly if it is large.
            self.values.cursor = None;
            row = self.versions.seek(place)?;
        }
        let Some(row) = row else { return Ok(None) };

        let (version, is_tombstone) = layout::version(row.value());
        if is_tombstone {
            return Ok(Some(Document { version, value: None }));
        }

        let value = match self.values.step_to(place)? {
            Some(value) => Some(value),
            None => self.values.seek(place)?,
        };
        let value = value.ok_or_else(|| Error::Corrupted("a version without its value".into()))?;
        Ok(Some(Document { version, value: Some(Bytes::copy_from_slice(value.value())) }))
    }
}

/// One table, with a cursor behind the row that was last read.
struct Rows<'a, V: Value + 'static> {
    table: &'a ReadOnlyTable<RowKey, V>,
    cursor: Option<Cursor<'a, RowKey, V>>,
}

impl<'a, V: Value + 'static> Rows<'a, V> {
    /// Moves past the next row, and returns it if it is at `place`.
    fn step_to(&mut self, place: (&str, &[u8])) -> Result<Option<AccessGuard<'a, V>>, Error> {
        let Some(cursor) = &mut self.cursor else { return Ok(None) };
        match cursor.next()? {
            Some((found, row)) if found.value() == place => Ok(Some(row)),
            _ => Ok(None),
        }
    }

    /// Descends to `place`, and returns its row if it has one.
    fn seek(&mut self, place: (&str, &[u8])) -> Result<Option<AccessGuard<'a, V>>, Error> {
        self.cursor = Some(self.table.lower_bound(Bound::Included(place))?);
        self.step_to(place)
    }
}
