//! [`Mirrors`]: applies other members' cuts (atomic batches of changes) to this node's table.

use std::collections::BTreeMap;
use std::sync::Arc;

use chinwag::{Bytes, View};

use super::Entries;
use super::table::Table;
use super::wire::{Ack, Update};
use crate::limits::ENTRY_LEN_MAX;
use crate::mesh::protocol::{Detached, Effects, Refusal, Run, Sink, TaskWaker};

/// The receiving side of the registry. It applies other members' changes to this node's table.
pub(crate) struct Mirrors {
    pub(super) table: Table,
    all: BTreeMap<Run, Mirror>,
    /// The limit on the total size of one member's keys and values, in bytes.
    len_max: usize,
}

/// The record of one other member's entries in the table: their keys and sizes, and the stream that
/// updates them.
#[derive(Default)]
struct Mirror {
    /// The size of each entry's key and value in bytes, by key.
    lens: BTreeMap<Arc<str>, usize>,
    len: usize,
    stream: Option<MirrorStream>,
}

#[derive(Default)]
struct MirrorStream {
    waker: TaskWaker,
    /// The changes received for the current batch, buffered until its last chunk arrives. `None` is
    /// a removal.
    staged: BTreeMap<Arc<str>, Option<Bytes>>,
    staged_len: usize,
    has_first_cut: bool,
    unsent_ack: Option<u64>,
}

impl Mirrors {
    pub(super) fn new(table: Table, len_max: usize) -> Self {
        Self { table, all: BTreeMap::new(), len_max }
    }

    /// Returns whether this node tracks the entries of `run` (one process lifetime of a member). If
    /// so, the table's entries of that member are not from another run.
    pub(super) fn has(&self, run: Run) -> bool {
        self.all.contains_key(&run)
    }

    /// Returns the keys of the entries of `run`, in order.
    pub(super) fn keys(&self, run: Run) -> impl Iterator<Item = &Arc<str>> {
        self.all.get(&run).into_iter().flat_map(|mirror| mirror.lens.keys())
    }

    /// Returns whether the stream from `run` is open, and has delivered its initial copy of all
    /// entries.
    pub(super) fn is_current(&self, run: Run) -> bool {
        let Some(mirror) = self.all.get(&run) else { return false };
        mirror.stream.as_ref().is_some_and(|stream| stream.has_first_cut)
    }
}

impl Sink<Entries> for Mirrors {
    fn attach(&mut self, source: Run, waker: TaskWaker) {
        self.all.entry(source).or_default().stream =
            Some(MirrorStream { waker, ..MirrorStream::default() });
    }

    fn handle_update(
        &mut self,
        source: Run,
        update: &View<Update>,
        effects: &mut Effects,
    ) -> Result<(), Refusal> {
        let Some(Mirror { lens, len, stream: Some(stream) }) = self.all.get_mut(&source) else {
            return Ok(());
        };

        // The table changes only when the last chunk of a cut has arrived.
        stream.stage(update, self.len_max)?;
        let Some(version) = update.completes.as_ref() else { return Ok(()) };

        let mut cut = std::mem::take(&mut stream.staged);
        if !stream.has_first_cut {
            // A stream's first cut has all entries, so any other known key has been removed.
            for key in lens.keys() {
                cut.entry(key.clone()).or_default();
            }
        }

        let old_len: usize = cut.keys().filter_map(|key| lens.get(key)).sum();
        let new_len: usize = cut.iter().filter_map(|(key, value)| entry_len(key, value)).sum();
        let len_after = *len - old_len + new_len;
        if len_after > self.len_max {
            return Err(too_large(self.len_max));
        }

        *len = len_after;
        for (key, value) in cut {
            match entry_len(&key, &value) {
                Some(len) => lens.insert(key.clone(), len),
                None => lens.remove(&key),
            };
            self.table.put(key, source, value, effects);
        }
        self.table.set_stale(source.id, false, effects);

        if !stream.has_first_cut {
            stream.has_first_cut = true;
            effects.note_progress();
        }
        stream.staged_len = 0;
        stream.unsent_ack = Some(version.to_native());
        effects.wake(&stream.waker);
        Ok(())
    }

    fn poll_request(&mut self, source: Run) -> Option<Ack> {
        let stream = self.all.get_mut(&source)?.stream.as_mut()?;
        stream.unsent_ack.take().map(Ack)
    }

    fn detach(&mut self, source: Run, how: Detached, effects: &mut Effects) {
        // The entries stay while the member may still run.
        if how == Detached::Broken {
            self.all.entry(source).or_default().stream = None;
            self.table.set_stale(source.id, true, effects);
            return;
        }

        let Some(mirror) = self.all.remove(&source) else { return };
        let has_left = matches!(how, Detached::Finished | Detached::Left);
        for key in mirror.lens.into_keys() {
            // A slow watch still reports the last values of a member that has left.
            if has_left && let Some(entry) = self.table.entry(&key, source.id) {
                self.table.watchers.keep_if_unread(&entry);
            }
            self.table.put(key, source, None, effects);
        }
        self.table.set_stale(source.id, false, effects);
    }

    fn handle_late(&mut self, source: Run, effects: &mut Effects) {
        self.all.entry(source).or_default();
        self.table.set_stale(source.id, !self.is_current(source), effects);
    }

    fn close(&mut self, effects: &mut Effects) {
        self.table.watchers.close(effects);
    }
}

impl MirrorStream {
    fn stage(&mut self, update: &View<Update>, len_max: usize) -> Result<(), Refusal> {
        for item in update.items.iter() {
            let value = item.value.as_ref().map(|value| value.as_slice());
            let len = item.key.len() + value.map_or(0, <[u8]>::len);
            if len > ENTRY_LEN_MAX {
                return Err(Refusal(format!("an entry has {len} bytes, over {ENTRY_LEN_MAX}")));
            }

            // Allow twice the limit: one batch can remove all entries and add as many new ones.
            self.staged_len += len;
            if self.staged_len > len_max.saturating_mul(2) {
                return Err(too_large(len_max));
            }

            // Copy the value, because a slice would keep the whole chunk in memory.
            self.staged.insert(item.key.as_str().into(), value.map(Bytes::copy_from_slice));
        }
        Ok(())
    }
}

fn entry_len(key: &str, value: &Option<Bytes>) -> Option<usize> {
    value.as_ref().map(|value| key.len() + value.len())
}

fn too_large(len_max: usize) -> Refusal {
    Refusal(format!(
        "its entries have more than the {len_max} bytes that this node accepts: give all members \
         the same `member_len_max`"
    ))
}
