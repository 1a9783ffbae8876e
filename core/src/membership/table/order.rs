//! Whose turn it is to probe whom (`docs/protocol.md` §4.3).
//!
//! The live members stand in one circle, in an order drawn by hash. In each turn every member
//! probes the one that stands a certain distance after it, and the distance is the same for all:
//!
//! ```text
//! turn 7, distance 2     A──┐B  C  D  E        A → C, B → D, C → E, D → A, E → B
//!                        └─────>┘
//! ```
//!
//! So in each turn every member is probed once, by another one than before, and over the turns
//! every member probes every other one. Nobody says a word about it: all know the members and the
//! time. Where views differ by a few members, a few are probed twice in a turn or not at all.
//!
//! Rejected: random permutations, one for each node (a member waits for its next probe as chance
//! has it, now and then for five turns); a few fixed observers for each member (a node would not
//! learn how far away the others are).

use alloc::vec::Vec;

use crate::id::NodeId;
use crate::membership::table::ring::Slot;
use crate::rng::mix;

/// 2^64 over the golden ratio: its multiples, taken on the circle, are spread as evenly as can be,
/// however many there are.
const GOLDEN: u64 = 0x9e37_79b9_7f4a_7c15;

/// The other live members in the order of the circle.
#[derive(Debug, Default)]
pub(crate) struct Order {
    slots: Vec<Slot>,
    /// Those from here on have come since it was last asked for.
    sorted: usize,
    /// Where the first one stands that comes after the local node, as of then.
    after: usize,
}

impl Order {
    /// A member has come into the view.
    pub(crate) fn insert(&mut self, slot: Slot) {
        // By an eighth, as the records.
        if self.slots.len() == self.slots.capacity() {
            self.slots.reserve_exact(self.slots.len() / 8 + 16);
        }
        self.slots.push(slot);
    }

    /// A member is no longer in the view.
    pub(crate) fn remove(&mut self, slot: Slot) {
        if let Some(at) = self.slots.iter().position(|&other| other == slot) {
            self.slots.remove(at);
            self.sorted -= usize::from(at < self.sorted);
            self.after -= usize::from(at < self.after);
        }
    }

    /// Whom `own` probes in `turn`. `id_of` gives who is in a slot.
    pub(crate) fn probed(
        &mut self,
        own: NodeId,
        turn: u64,
        id_of: impl Fn(Slot) -> NodeId,
    ) -> Option<Slot> {
        if self.sorted < self.slots.len() {
            self.sort(own, id_of);
        }
        let count = self.slots.len();
        let share = (u128::from(turn.wrapping_mul(GOLDEN)) * count as u128) >> 64;
        let distance = usize::try_from(share).expect("below the number of members");
        self.slots.get((self.after + distance) % count.max(1)).copied()
    }

    fn sort(&mut self, own: NodeId, id_of: impl Fn(Slot) -> NodeId) {
        // Each place is worked out once: in a large table every look at a record misses the caches.
        let mut placed: Vec<(u64, Slot)> =
            self.slots.iter().map(|&slot| (place(id_of(slot)), slot)).collect();
        // A stable sort merges what is in order already, so that one newcomer costs little.
        placed.sort_by_key(|&(place, _)| place);
        self.after = placed.partition_point(|&(there, _)| there < place(own));
        self.slots.clear();
        self.slots.extend(placed.into_iter().map(|(_, slot)| slot));
        self.sorted = self.slots.len();
    }
}

/// Where a member stands on the circle. No two stand in one place: `mix` is a bijection.
fn place(id: NodeId) -> u64 {
    mix(id.get())
}

#[cfg(test)]
mod tests;
