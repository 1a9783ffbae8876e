//! [`InTurn`]: the selector of balanced calls for which the program has chosen none.

use super::spread::majority;
use super::{Consistency, NodeSelector, Picks, Preference, SelectError, Topology, feasible};

/// A selector that gives every member the same share, whatever its data centre.
///
/// Any preference for a data centre would send all calls to a single member, as soon as that member
/// is alone in the preferred one. The levels above `Three` are those of [`Spread`](super::Spread).
#[derive(Clone, Copy, Debug, Default)]
pub struct InTurn;

impl NodeSelector for InTurn {
    #[inline]
    fn select(
        &self,
        on: &Topology,
        level: Consistency,
        out: &mut Picks,
    ) -> Result<(), SelectError> {
        out.clear();
        match level {
            Consistency::One | Consistency::Two | Consistency::Three => {
                on.take_in_turn(feasible(on, level.required(on))?, out);
            }
            _ => majority(on, level, out),
        }
        Ok(())
    }

    fn allows_ejection(&self) -> bool {
        true
    }

    fn preference(&self) -> Preference {
        Preference::Indifferent
    }
}
