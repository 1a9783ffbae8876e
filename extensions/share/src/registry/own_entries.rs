//! [`OwnEntries`]: this node's own entries, and the progress of replicating them to each member.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use chinwag::{Bytes, View};

use super::Entries;
use super::wire::{Ack, ChangedEntry, Update};
use crate::error::SetError;
use crate::limits::ENTRY_LEN_MAX;
use crate::mesh::protocol::{Effects, Refusal, Run, Source, TaskWaker, encode};

/// The size in bytes at which a stream chunk is full. Even if its last item has the maximum size,
/// the chunk stays below 64 KiB.
const CHUNK_LEN: usize = 28 * 1024;
/// An upper bound on an item's encoding overhead beyond its key and value, in bytes.
const ITEM_LEN: usize = 32;

/// The sending side of the registry: this node's own entries, and each reading member's progress.
/// It keeps no history, so a slow reader gets only the newest values.
#[derive(Default)]
pub(crate) struct OwnEntries {
    by_key: BTreeMap<Arc<str>, Arc<OwnEntry>>,
    by_version: BTreeMap<u64, Arc<OwnEntry>>,
    /// A counter that rises by one each time an entry is changed or removed.
    version: u64,
    /// The total size of this node's keys and values, in bytes.
    len: usize,
    len_max: usize,
    readers: BTreeMap<Run, ReaderProgress>,
}

struct OwnEntry {
    key: Arc<str>,
    value: Bytes,
    version: u64,
    /// The version at which the key was added. Overwriting the value does not change it.
    since: u64,
}

#[derive(Default)]
struct ReaderProgress {
    waker: TaskWaker,
    /// The version of the latest cut (atomic batch of changes) begun for this reader, or
    /// `None` before the first.
    cut_at: Option<u64>,
    /// The keys that existed at version `cut_at` and were removed since. The next batch sends them.
    removed: Vec<Arc<str>>,
    /// The items of the current batch of changes that are not sent yet.
    unsent: VecDeque<Unsent>,
    acked: Option<u64>,
}

enum Unsent {
    Removed(Arc<str>),
    Set(Arc<OwnEntry>),
}

impl OwnEntries {
    pub(super) fn new(len_max: usize) -> Self {
        Self { len_max, ..Self::default() }
    }

    pub(super) fn version(&self) -> u64 {
        self.version
    }

    /// Returns the keys of this node's entries, in order.
    pub(super) fn keys(&self) -> impl Iterator<Item = &Arc<str>> {
        self.by_key.keys()
    }

    /// Returns whether `reader` has applied all changes up to `version`.
    pub(super) fn is_acked(&self, reader: Run, version: u64) -> bool {
        self.readers.get(&reader).is_some_and(|reader| reader.acked >= Some(version))
    }

    /// Calls [`OwnEntries::store`] if [`OwnEntries::check`] allows it.
    pub(super) fn set(
        &mut self,
        key: &Arc<str>,
        value: &Bytes,
        effects: &mut Effects,
    ) -> Result<bool, SetError> {
        self.check([(key, Some(value))])?;
        Ok(self.store(key, value, effects))
    }

    /// Fails if an entry, or all entries together, would be too large after `changes`. Each key
    /// must occur once, and `None` is a removal.
    pub(super) fn check<'a>(
        &self,
        changes: impl IntoIterator<Item = (&'a Arc<str>, Option<&'a Bytes>)>,
    ) -> Result<(), SetError> {
        let mut len = self.len;
        for (key, value) in changes {
            let entry_len = value.map_or(0, |value| key.len() + value.len());
            if entry_len > ENTRY_LEN_MAX {
                return Err(SetError::TooLarge { len: entry_len });
            }

            len += entry_len;
            len -= self.by_key.get(key).map_or(0, |old| key.len() + old.value.len());
        }

        if len > self.len_max {
            return Err(SetError::Full { len, len_max: self.len_max });
        }
        Ok(())
    }

    /// Stores `value` under `key`, and wakes idle streams to send it. Returns `false` if the key
    /// already had this value.
    pub(super) fn store(&mut self, key: &Arc<str>, value: &Bytes, effects: &mut Effects) -> bool {
        let old = self.by_key.get(key).cloned();
        if old.as_ref().is_some_and(|old| old.value == value) {
            return false;
        }

        self.advance(effects);
        let version = self.version;
        let since = old.as_ref().map_or(self.version, |old| old.since);
        let record = Arc::new(OwnEntry { key: key.clone(), value: value.clone(), version, since });

        if let Some(old) = old {
            self.by_version.remove(&old.version);
            self.len -= key.len() + old.value.len();
        }
        self.by_key.insert(key.clone(), record.clone());
        self.by_version.insert(version, record);
        self.len += key.len() + value.len();
        true
    }

    /// Removes the entry of `key`, and queues the removal for the readers that know the key.
    /// Returns the stored key, or `None` if there was no entry.
    pub(super) fn remove(&mut self, key: &str, effects: &mut Effects) -> Option<Arc<str>> {
        let old = self.by_key.remove(key)?;
        self.by_version.remove(&old.version);
        self.len -= key.len() + old.value.len();
        self.advance(effects);

        for reader in self.readers.values_mut().filter(|reader| reader.cut_at >= Some(old.since)) {
            reader.removed.push(old.key.clone());
        }
        Some(old.key.clone())
    }

    /// Raises the version for a change to this node's entries, and wakes the streams that were up
    /// to date, so that they send the change.
    fn advance(&mut self, effects: &mut Effects) {
        let idle = self.readers.values().filter(|reader| reader.cut_at == Some(self.version));
        idle.for_each(|reader| effects.wake(&reader.waker));
        self.version += 1;
    }
}

impl Source<Entries> for OwnEntries {
    fn attach(&mut self, reader: Run, waker: TaskWaker) {
        self.readers.insert(reader, ReaderProgress { waker, ..ReaderProgress::default() });
    }

    fn has_begun(&self, reader: Run) -> bool {
        self.readers.contains_key(&reader)
    }

    fn handle_request(
        &mut self,
        reader: Run,
        ack: &View<Ack>,
        effects: &mut Effects,
    ) -> Result<(), Refusal> {
        let version = ack.0.to_native();
        self.readers.entry(reader).and_modify(|reader| reader.acked = Some(version));
        effects.note_ack(reader, version);
        Ok(())
    }

    fn poll_update(&mut self, reader: Run, _: &mut Effects) -> Option<Bytes> {
        let reader = self.readers.get_mut(&reader)?;

        // The next cut begins only when the last one is sent, and has all changes since that one.
        if reader.unsent.is_empty() {
            let before = reader.cut_at.replace(self.version);
            if before == Some(self.version) {
                return None;
            }

            // Removals go first, because a removed key may have been set again.
            let removed = std::mem::take(&mut reader.removed).into_iter().map(Unsent::Removed);
            let newer = self.by_version.range(before.unwrap_or(0) + 1..);
            let set = newer.map(|(_, record)| Unsent::Set(record.clone()));
            reader.unsent = removed.chain(set).collect();
        }

        let items = reader.pop_items();
        if !reader.unsent.is_empty() {
            return Some(encode(&Update { items, completes: None }));
        }

        reader.unsent.shrink_to_fit();
        Some(encode(&Update { items, completes: reader.cut_at }))
    }

    fn detach(&mut self, reader: Run, _: &mut Effects) {
        self.readers.remove(&reader);
    }
}

impl ReaderProgress {
    /// Removes unsent items until they fill a chunk, and returns them.
    fn pop_items(&mut self) -> Vec<ChangedEntry> {
        let mut items = Vec::new();
        let mut len = 0;
        while len < CHUNK_LEN
            && let Some(unsent) = self.unsent.pop_front()
        {
            let item = match unsent {
                Unsent::Removed(key) => ChangedEntry { key: key.to_string(), value: None },
                Unsent::Set(record) => {
                    ChangedEntry { key: record.key.to_string(), value: Some(record.value.to_vec()) }
                }
            };
            len += ITEM_LEN + item.key.len() + item.value.as_ref().map_or(0, Vec::len);
            items.push(item);
        }
        items
    }
}
