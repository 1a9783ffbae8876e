//! [`Ring`]: the other live members, from which the node draws helpers and recipients at random.

use alloc::vec::Vec;

use crate::rng::Rng;

/// The index of a member's record in the member table.
pub(crate) type Slot = u32;

/// The slots of the other live members, in no particular order.
#[derive(Debug, Default)]
pub(crate) struct Ring {
    slots: Vec<Slot>,
}

impl Ring {
    pub(crate) fn len(&self) -> usize {
        self.slots.len()
    }

    #[cfg(test)]
    pub(super) fn slots(&self) -> &[Slot] {
        &self.slots
    }

    /// Returns a uniformly random member, or `None` if the ring is empty.
    pub(crate) fn random(&self, rng: &mut Rng) -> Option<Slot> {
        let at = rng.index(self.slots.len());
        self.slots.get(at).copied()
    }

    /// Appends `slot`, and calls `moved` with its index.
    pub(crate) fn insert(&mut self, slot: Slot, mut moved: impl FnMut(Slot, u32)) {
        let last = self.slots.len();
        // Grow by an eighth instead of doubling, to save memory.
        if last == self.slots.capacity() {
            self.slots.reserve_exact(last / 8 + 16);
        }
        self.slots.push(slot);
        moved(slot, position(last));
    }

    /// Removes the slot at index `at`. Calls `moved` with the new index of each slot that moves.
    pub(crate) fn remove(&mut self, at: u32, mut moved: impl FnMut(Slot, u32)) {
        let at = at as usize;
        self.slots.swap_remove(at);
        if let Some(&slot) = self.slots.get(at) {
            moved(slot, position(at));
        }
    }
}

fn position(at: usize) -> u32 {
    u32::try_from(at).expect("MEMBERS_MAX is far below 2^32")
}

#[cfg(test)]
mod tests;
