//! The probe schedule: which member each node probes in each *turn*, one probe interval of wall
//! time (`docs/protocol.md` §4.3).
//!
//! The live members form a circle, ordered by a hash of their ids. In each turn, every member
//! probes the member at a certain distance after it. All members use the same distance:
//!
//! ```text
//! turn 7, distance 2     A──┐B  C  D  E        A → C, B → D, C → E, D → A, E → B
//!                        └─────>┘
//! ```
//!
//! So each member is probed once per turn, each time by a different member, and over time every
//! member probes every other. This needs no messages, because all nodes know the members and the
//! time. While views differ, a few members are probed twice in a turn or not at all.
//!
//! If the distance and the circle's length had a common factor, some members would probe only each
//! other in that turn, and miss the death of all the rest. So the circle of a small cluster is
//! padded with empty places to a prime length. A node that reaches one goes the distance again.
//!
//! Rejected alternatives:
//!
//! - A random permutation per node. A member's wait for its next probe is then random, and
//!   sometimes five turns long.
//! - A few fixed observers per member. A node would not learn its round-trip time to the others.

use alloc::vec::Vec;

use crate::id::NodeId;
use crate::membership::table::ring::Slot;
use crate::rng::mix;

/// 2^64 divided by the golden ratio. Any number of its consecutive multiples, modulo 2^64, are
/// spread evenly, so they pick the member to probe in each interval.
const GOLDEN: u64 = 0x9e37_79b9_7f4a_7c15;

/// The lengths to which the circle of a small cluster is padded. A larger one keeps its length: its
/// survivors are very unlikely to be evenly spaced.
const PRIMES: [usize; 7] = [2, 3, 5, 7, 11, 13, 17];

/// The other live members, sorted by a hash of their ids into the circle that schedules probes.
#[derive(Debug, Default)]
pub(crate) struct Order {
    slots: Vec<Slot>,
    /// The length of the sorted prefix of `slots`. The rest were added since the last sort.
    sorted: usize,
    /// The index in `slots` of the first member after the local node, within the sorted prefix.
    after: usize,
}

impl Order {
    /// Adds the member in `slot` to the probe order. Sorting is deferred to the next `probed`.
    pub(crate) fn insert(&mut self, slot: Slot) {
        // Grow by an eighth instead of doubling, to save memory.
        if self.slots.len() == self.slots.capacity() {
            self.slots.reserve_exact(self.slots.len() / 8 + 16);
        }
        self.slots.push(slot);
    }

    /// Removes the member in `slot` from the probe order, if it is there.
    pub(crate) fn remove(&mut self, slot: Slot) {
        if let Some(at) = self.slots.iter().position(|&other| other == slot) {
            self.slots.remove(at);
            self.sorted -= usize::from(at < self.sorted);
            self.after -= usize::from(at < self.after);
        }
    }

    /// Returns the member that the node `own` probes in `turn`, the index of a probe interval on
    /// the wall clock; `None` if there are no members. `id_of` maps a slot to its member's id.
    pub(crate) fn probed(
        &mut self,
        own: NodeId,
        turn: u64,
        id_of: impl Fn(Slot) -> NodeId,
    ) -> Option<Slot> {
        if self.sorted < self.slots.len() {
            self.sort(own, id_of);
        }

        let members = self.slots.len() + 1;
        let places = PRIMES.into_iter().find(|&prime| prime >= members).unwrap_or(members);

        // §4.3: the distance is `1 + floor(frac(turn / φ) * (places - 1))`. The wrapping product is
        // that fraction, in units of 2^-64.
        let fraction = u128::from(turn.wrapping_mul(GOLDEN));
        let skipped = (fraction * (places - 1) as u128) >> 64;
        let distance = 1 + usize::try_from(skipped).expect("below the number of places");

        // The empty places come last. From one of them, go the same distance again.
        let mut target = (self.after + distance) % places;
        while target >= members {
            target = (target + distance) % places;
        }

        // The local node has the place `after` in the circle, but no entry in `slots`.
        let index = if target > self.after { target - 1 } else { target };
        self.slots.get(index).copied()
    }

    fn sort(&mut self, own: NodeId, id_of: impl Fn(Slot) -> NodeId) {
        // Compute each position once: in a large table, every read of a record is a cache miss.
        let mut placed: Vec<(u64, Slot)> =
            self.slots.iter().map(|&slot| (place(id_of(slot)), slot)).collect();
        // A stable sort merges runs that are already sorted, so one new member costs little.
        placed.sort_by_key(|&(place, _)| place);
        self.after = placed.partition_point(|&(there, _)| there < place(own));
        self.slots.clear();
        self.slots.extend(placed.into_iter().map(|(_, slot)| slot));
        self.sorted = self.slots.len();
    }
}

/// Returns the position of `id` in the circular probe order: a hash of the id. Positions are
/// unique, because `mix` is a bijection.
fn place(id: NodeId) -> u64 {
    mix(id.get())
}

#[cfg(test)]
mod tests;
