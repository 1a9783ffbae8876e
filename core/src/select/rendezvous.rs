//! [`Rendezvous`]: ranks the members for a key in the same order on every node.

use alloc::vec::Vec;
use core::cmp::Reverse;

use smallvec::SmallVec;

use super::{
    Consistency, NodeSelector, PICKS_INLINE, Picks, SelectError, Topology, for_each_range,
};
use crate::id::{NodeId, fnv1a};
use crate::rng::mix;

/// A selector that uses rendezvous hashing (Thaler and Ravishankar, 1998): a key ranks all nodes,
/// and the highest-ranked ones are selected.
///
/// All nodes with the same members compute the same ranking, in every version. When a node leaves
/// or joins, only the keys for which it is selected move. Data centres matter only for
/// `LocalQuorum` and `EachQuorum`, which rank the members of each separately.
///
/// [`NodeSelector::select`] never selects the local node, and takes the next in rank instead. So
/// a key's owner selects another member than the other nodes do. [`Rendezvous::owners`] includes
/// the local node, so its result is the same on every node. To call the owner of a key, use
/// `Balanced::by_key` of the crate `chinwag`.
///
/// A selection costs one hash (about 2 ns) per member, whatever the level. This is the only
/// selector whose cost grows with the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rendezvous {
    /// The scrambled hash of the key for which nodes are ranked.
    key: u64,
}

impl Rendezvous {
    /// Creates the selector for `key`.
    pub const fn new(key: &[u8]) -> Self {
        Self::from_hash(fnv1a(key))
    }

    /// Creates the selector for a key that is a number or is already hashed. All nodes must use the
    /// same hash function.
    pub const fn from_hash(hash: u64) -> Self {
        Self { key: mix(hash) }
    }

    /// Clears `out` and fills it with the `count` highest-ranked nodes, which may include the local
    /// one. The result is the same on every node with the same members.
    ///
    /// # Errors
    /// [`SelectError::NotEnoughNodes`] if there are fewer nodes; `live` then includes the local
    /// one.
    pub fn owners(&self, on: &Topology, count: usize, out: &mut Picks) -> Result<(), SelectError> {
        out.clear();
        has_owners(on, count)?;
        let local = on.has_local().then(|| on.local());
        self.first(on.iter().chain(local), count, out);
        Ok(())
    }

    /// Selects owners as [`Rendezvous::owners`] does, but spreads them over as many data centres as
    /// possible. Every data centre's highest-ranked node comes before any second-ranked one, and so
    /// on. The first owner is that of `owners`, and a larger `count` only appends owners.
    ///
    /// # Errors
    /// As [`Rendezvous::owners`].
    pub fn owners_across_data_centers(
        &self,
        on: &Topology,
        count: usize,
        out: &mut Picks,
    ) -> Result<(), SelectError> {
        out.clear();
        has_owners(on, count)?;

        // Rank the nodes of each data centre separately. A node's round is its place there. `out`
        // serves as scratch space.
        let mut ranked: SmallVec<_, { 4 * PICKS_INLINE }> = SmallVec::new();
        for zone in on.zones() {
            let local = (on.has_local() && zone == on.local_zone()).then(|| on.local());
            self.first(on.zone(zone).map(|member| on.id_at(member)).chain(local), count, out);
            let rounds = out.iter().enumerate();
            ranked.extend(rounds.map(|(round, &id)| (round, Reverse(self.score(id)), id)));
            out.clear();
        }

        // Earlier rounds come first, and within a round the higher scores.
        ranked.sort_unstable();
        out.extend(ranked.iter().take(count).map(|(_, _, id)| *id));
        Ok(())
    }

    /// Returns the score of node `id` for this key. A greater score ranks first. No two ids tie,
    /// because `mix` is a bijection.
    const fn score(&self, id: NodeId) -> u64 {
        mix(id.get() ^ self.key)
    }

    /// Appends the `count` highest-scoring `nodes` to `out`, highest first.
    fn first(&self, nodes: impl Iterator<Item = NodeId>, count: usize, out: &mut Picks) {
        let scored = nodes.map(|id| (self.score(id), id));
        if count == 0 {
            return;
        }

        // Few picks are kept in a sorted list, which needs no allocation.
        if count <= PICKS_INLINE {
            let mut best: SmallVec<(u64, NodeId), PICKS_INLINE> = SmallVec::new();
            let mut floor = 0; // the score to beat once `best` is full
            for (score, id) in scored {
                if best.len() == count {
                    if score <= floor {
                        continue;
                    }
                    best.pop();
                }

                let place = best.partition_point(|&(other_score, _)| other_score > score);
                best.insert(place, (score, id));
                (floor, _) = best[best.len() - 1];
            }
            out.extend(best.iter().map(|(_, id)| *id));
        } else {
            // Drop the other nodes before sorting, so that only the picks are sorted.
            let mut all: Vec<_> = scored.collect();
            if count < all.len() {
                all.select_nth_unstable_by_key(count, |node| Reverse(*node));
                all.truncate(count);
            }
            all.sort_unstable_by_key(|node| Reverse(*node));
            out.extend(all.iter().map(|(_, id)| *id));
        }
    }
}

/// Fails if `on` has fewer than `count` nodes that can own a key. The local node counts unless the
/// topology excludes it.
fn has_owners(on: &Topology, count: usize) -> Result<(), SelectError> {
    let live = on.len() + usize::from(on.has_local());
    if count > live { Err(SelectError::NotEnoughNodes { live, required: count }) } else { Ok(()) }
}

impl NodeSelector for Rendezvous {
    fn select(
        &self,
        on: &Topology,
        level: Consistency,
        out: &mut Picks,
    ) -> Result<(), SelectError> {
        out.clear();
        for_each_range(on, level, |members, count| {
            self.first(members.map(|member| on.id_at(member)), count, out);
        })
    }
}
