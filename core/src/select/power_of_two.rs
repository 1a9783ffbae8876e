//! [`PowerOfTwo`]: selects the less busy of two random members.

use core::ops::Range;
use core::sync::atomic::{AtomicU64, Ordering::Relaxed};

use super::{Consistency, NodeSelector, Picks, Preference, SelectError, Topology, for_each_range};
use crate::rng::mix;

/// A selector for load balancing. It draws two members at random, and selects the one with fewer
/// outstanding calls ([`Load`](super::Load)).
///
/// Two choices bring the longest queue from log n / log log n down to log log n (Mitzenmacher,
/// 1996), where taking the least busy of all would send every caller to the same member.
///
/// To select k members, it orders all members in a ring by data centre. It cuts the ring into k
/// nearly equal parts from a random offset, and selects the less busy of two in each part. So picks
/// are distinct without a search, and spread over the data centres in proportion to their sizes.
/// `LocalQuorum` and `EachQuorum` do the same within each data centre.
#[derive(Debug)]
pub struct PowerOfTwo {
    /// The state of a SplitMix64 generator. Each random draw is one atomic addition.
    state: AtomicU64,
}

impl PowerOfTwo {
    /// Creates a selector whose random draws depend on `seed` and on the [topology's
    /// seed](Topology::seeded), so all nodes may pass the same `seed`.
    pub const fn new(seed: u64) -> Self {
        Self { state: AtomicU64::new(seed) }
    }

    /// Appends `count` distinct members from the index range `members` to `out`, each the less busy
    /// of two. `count` must not exceed the length of the range.
    fn take(&self, on: &Topology, members: &Range<usize>, count: usize, out: &mut Picks) {
        if count == 0 {
            return;
        }

        // The members form a ring, and positions count from a random `cut` in it.
        let len = members.len();
        let cut = if count == 1 { 0 } else { below(self.draw(on), len).0 };
        let member =
            |at: usize| members.start + if at + cut >= len { at + cut - len } else { at + cut };

        // Part sizes differ by at most one: the first `longer` parts have one more member. Most
        // calls select one member, and skip the division, which costs as much as a draw.
        let (size, longer) = if count == 1 { (len, 0) } else { (len / count, len % count) };
        let mut start = 0;
        for part in 0..count {
            let size = size + usize::from(part < longer);
            let pick = if size == 1 { start } else { self.better(on, start, size, member) };
            out.push(on.id_at(member(pick)));
            start += size;
        }
    }

    /// Draws two distinct positions in `start..start + size`, and returns the one whose member has
    /// fewer outstanding calls, or the first on a tie. `member` maps a position to a member index.
    /// `size` must be at least 2.
    fn better(
        &self,
        on: &Topology,
        start: usize,
        size: usize,
        member: impl Fn(usize) -> usize,
    ) -> usize {
        let (first, rest) = below(self.draw(on), size);
        // Draw the second as an offset from the first, so that the two differ.
        let second = first + 1 + below(rest, size - 1).0;
        let second = if second >= size { second - size } else { second };
        let first = start + first;
        let second = start + second;
        if on.load_at(member(second)) < on.load_at(member(first)) { second } else { first }
    }

    fn draw(&self, on: &Topology) -> u64 {
        const STEP: u64 = 0x9e37_79b9_7f4a_7c15;
        mix(self.state.fetch_add(STEP, Relaxed).wrapping_add(STEP) ^ on.seed())
    }
}

impl NodeSelector for PowerOfTwo {
    fn select(
        &self,
        on: &Topology,
        level: Consistency,
        out: &mut Picks,
    ) -> Result<(), SelectError> {
        out.clear();
        if level == Consistency::All {
            out.extend(on.iter());
            return Ok(());
        }
        for_each_range(on, level, |members, count| self.take(on, &members, count, out))
    }

    fn allows_ejection(&self) -> bool {
        true
    }

    fn preference(&self) -> Preference {
        Preference::LowLoad
    }
}

/// Maps the random `bits` to a number in `0..bound` (Lemire's multiply-shift). Also returns the
/// leftover bits, for a second draw. `bound` must be at most 2^32.
#[expect(
    clippy::cast_possible_truncation,
    reason = "the high half of the product is below `bound`, the low half is the rest"
)]
fn below(bits: u64, bound: usize) -> (usize, u64) {
    let product = u128::from(bits) * bound as u128;
    ((product >> 64) as usize, product as u64)
}
