//! [`Records`]: the records of a table, by slot.

use alloc::vec::Vec;
use core::ops::{Index, IndexMut};

use super::Record;
use super::ring::Slot;

/// The table's records, indexed by slot. Slot 0, the local node's, is stored inline: every datagram
/// reads it, and on the heap it would cost a cache miss.
#[derive(Debug, Default)]
pub(super) struct Records {
    local: Option<Record>,
    /// The records of slots 1 and up; `None` marks a free slot.
    others: Vec<Option<Record>>,
}

impl Records {
    #[inline]
    pub(super) fn get(&self, slot: Slot) -> Option<&Record> {
        match slot.checked_sub(1) {
            None => self.local.as_ref(),
            Some(at) => self.others.get(at as usize)?.as_ref(),
        }
    }

    #[inline]
    pub(super) fn get_mut(&mut self, slot: Slot) -> Option<&mut Record> {
        match slot.checked_sub(1) {
            None => self.local.as_mut(),
            Some(at) => self.others.get_mut(at as usize)?.as_mut(),
        }
    }

    /// Returns the exclusive upper bound of all slots, used or free.
    pub(super) fn end(&self) -> Slot {
        Slot::try_from(1 + self.others.len()).expect("MEMBERS_MAX is far below 2^32")
    }

    /// Adds an empty slot, and returns it.
    pub(super) fn add_slot(&mut self) -> Slot {
        // Grow by an eighth instead of doubling: records are most of a node's memory, and up to
        // half of it would be unused.
        if self.others.len() == self.others.capacity() {
            self.others.reserve_exact(self.others.len() / 8 + 16);
        }
        self.others.push(None);
        self.end() - 1
    }

    /// Returns the contents of all slots in order, with `None` for a free slot.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Option<Record>> {
        core::iter::once(&self.local).chain(&self.others)
    }
}

impl Index<Slot> for Records {
    type Output = Option<Record>;

    #[inline]
    fn index(&self, slot: Slot) -> &Option<Record> {
        slot.checked_sub(1).map_or(&self.local, |at| &self.others[at as usize])
    }
}

impl IndexMut<Slot> for Records {
    #[inline]
    fn index_mut(&mut self, slot: Slot) -> &mut Option<Record> {
        slot.checked_sub(1).map_or(&mut self.local, |at| &mut self.others[at as usize])
    }
}
