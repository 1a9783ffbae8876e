//! The order in which members are probed: randomised round robin (SWIM §4.3; `docs/protocol.md`
//! §4.3).
//!
//! A round is an incremental Fisher-Yates shuffle: each step draws the next member from those not
//! yet visited, so a round is a uniformly random permutation, nothing is reshuffled at its end, and
//! every step costs the same at any size. A member joins at a uniformly random position and is
//! visited in this round or the next. Any member is visited at least once in any 2n - 1 steps.

use alloc::vec::Vec;

use crate::rng::Rng;

/// The index of a member's record in the member table.
pub(crate) type Slot = u32;

/// The other live members, for random draws and round-robin probes. The members already visited in
/// this round come first.
#[derive(Debug, Default)]
pub(crate) struct Ring {
    slots: Vec<Slot>,
    visited: usize,
}

impl Ring {
    pub(crate) fn len(&self) -> usize {
        self.slots.len()
    }

    /// Returns a random member not yet visited in this round, and starts a new round when all are
    /// visited. Calls `moved` with the new index of each slot that moves.
    pub(crate) fn advance(&mut self, rng: &mut Rng, moved: impl FnMut(Slot, u32)) -> Option<Slot> {
        if self.visited >= self.slots.len() {
            self.visited = 0;
        }
        let waiting = self.slots.len() - self.visited;
        if waiting == 0 {
            return None;
        }
        let drawn = self.visited + rng.index(waiting);
        self.swap(self.visited, drawn, moved);
        self.visited += 1;
        Some(self.slots[self.visited - 1])
    }

    /// Returns a uniformly random member, visited or not; `None` if the ring is empty.
    pub(crate) fn random(&self, rng: &mut Rng) -> Option<Slot> {
        let at = rng.index(self.slots.len());
        self.slots.get(at).copied()
    }

    /// Inserts `slot` at a uniformly random position. Calls `moved` with the new index of each slot
    /// that moves.
    pub(crate) fn insert(&mut self, slot: Slot, rng: &mut Rng, mut moved: impl FnMut(Slot, u32)) {
        let last = self.slots.len();
        // Grow by an eighth instead of doubling, to save memory.
        if last == self.slots.capacity() {
            self.slots.reserve_exact(last / 8 + 16);
        }
        self.slots.push(slot);
        moved(slot, position(last));
        // The order within the visited and unvisited parts is already random, so draw only the
        // part.
        if rng.index(last + 1) < self.visited {
            self.swap(self.visited, last, moved);
            self.visited += 1;
        }
    }

    /// Removes the slot at index `at`. Calls `moved` with the new index of each slot that moves.
    pub(crate) fn remove(&mut self, at: u32, mut moved: impl FnMut(Slot, u32)) {
        let mut at = at as usize;
        // Swap the slot to the end of the visited part first, so that no other slot changes between
        // visited and unvisited.
        if at < self.visited {
            self.visited -= 1;
            self.swap(at, self.visited, &mut moved);
            at = self.visited;
        }
        self.slots.swap_remove(at);
        if let Some(&slot) = self.slots.get(at) {
            moved(slot, position(at));
        }
    }

    fn swap(&mut self, a: usize, b: usize, mut moved: impl FnMut(Slot, u32)) {
        self.slots.swap(a, b);
        moved(self.slots[a], position(a));
        moved(self.slots[b], position(b));
    }
}

fn position(at: usize) -> u32 {
    u32::try_from(at).expect("MEMBERS_MAX is far below 2^32")
}

#[cfg(test)]
mod tests;
