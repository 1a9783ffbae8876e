//! A map on the journal, and its model.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::{Buf, Bytes};
use chinwag_journal::{Changes, File, Head, Journal, Layout, Medium, field};
use fastrand::Rng;
use redb::{Error, ReadableTable, TableDefinition, WriteTransaction};

const TABLE: TableDefinition<'_, u8, &[u8]> = TableDefinition::new("map");
const PART_KEYS: usize = 3;

pub(crate) const LAYOUT: Layout = Layout {
    fill: |writes| Ok(writes.open_table(TABLE).map(drop)?),
    check: |_| Ok(()),
    cache_len: 64 << 10,
};

/// One commit, or the result of several.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct Map(pub(crate) BTreeMap<u8, Bytes>);

impl Changes for Map {
    fn add(&mut self, mut body: Bytes) -> Option<()> {
        while let Ok(key) = body.try_get_u8() {
            self.0.insert(key, field::take(&mut body)?);
        }
        Some(())
    }

    fn save(&self, writes: &WriteTransaction) -> Result<(), Error> {
        self.save_parts(0..self.parts(), writes)
    }

    fn parts(&self) -> usize {
        self.0.len().div_ceil(PART_KEYS).max(1)
    }

    fn save_parts(&self, parts: Range<usize>, writes: &WriteTransaction) -> Result<(), Error> {
        let mut table = writes.open_table(TABLE)?;
        for (key, value) in self.0.iter().take(parts.end * PART_KEYS).skip(parts.start * PART_KEYS)
        {
            table.insert(key, &value[..])?;
        }
        Ok(())
    }
}

impl Map {
    /// Returns a commit that sets key 0 to `number`, and another key to `number` and `len` filler
    /// bytes. All commits use the same filler, so that sectors of different records look alike.
    pub(crate) fn commit(number: u64, len: usize) -> Self {
        let stamp = number.to_le_bytes().to_vec();
        let value = [stamp.clone(), vec![b'x'; len]].concat();
        Self([(0, stamp.into()), (Rng::with_seed(number).u8(1..60), value.into())].into())
    }

    /// Returns a commit of one sector, of several, or rarely one that is too long for a record.
    pub(crate) fn any_commit(number: u64) -> Self {
        let mut rng = Rng::with_seed(!number);
        let len = match rng.u8(..40) {
            0 => rng.usize(1_900..20_000),
            1..20 => rng.usize(..1_900),
            _ => rng.usize(..400),
        };
        Self::commit(number, len)
    }

    /// Returns the number of the last commit, or 0.
    pub(crate) fn number(&self) -> u64 {
        self.0.get(&0).map_or(0, |stamp| stamp.clone().get_u64_le())
    }

    pub(crate) fn apply(&mut self, commit: &Self) {
        self.0.extend(commit.0.clone());
    }

    /// Combines `changes` into one group, for [`Journal::empty`].
    pub(crate) fn combine(changes: &[&Self]) -> Vec<Self> {
        vec![Self(changes.iter().flat_map(|it| it.0.clone()).collect())]
    }

    pub(crate) fn body(&self) -> Bytes {
        let mut body = Vec::new();
        for (key, value) in &self.0 {
            body.push(*key);
            field::put(&mut body, value).expect("it is short");
        }
        body.into()
    }

    pub(crate) fn read(journal: &Journal<Self>) -> Result<Self, Error> {
        let mut map = BTreeMap::new();
        let reads = journal.read(|changes| {
            for (key, value) in &changes.0 {
                map.entry(*key).or_insert_with(|| value.clone());
            }
        })?;
        for row in reads.open_table(TABLE)?.iter()? {
            let (key, value) = row?;
            map.entry(key.value()).or_insert_with(|| Bytes::copy_from_slice(value.value()));
        }
        Ok(Self(map))
    }
}

pub(crate) fn create(file: impl File, head: Head) -> Result<(), chinwag_journal::Error> {
    chinwag_journal::initialize(Arc::new(file), Some(head), &LAYOUT.fill)
}

pub(crate) fn open(medium: Medium) -> Result<Journal<Map>, chinwag_journal::Error> {
    Journal::open_medium(medium, LAYOUT)
}
