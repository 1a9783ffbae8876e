//! [`Spread`] and [`LocalFirst`]. Both rotate through the members.

use super::topology::Pool;
use super::{Consistency, NodeSelector, Picks, Preference, SelectError, Topology, feasible};

/// A selector that spreads its picks over data centres. Use it to place copies of data. It is the
/// default of a node's `select`, but not of its balanced calls.
///
/// - `One`, `Two`, `Three`: other data centres first, one member of each; then more of them,
///   evenly; members of the local data centre only when the others have no more. Data centres take
///   turns whatever their sizes, and so do the members of each.
/// - `Quorum`: over all data centres, the local one included, one member of each per round.
/// - `LocalQuorum`, `EachQuorum`: members of each data centre in turn.
///
/// Over a sequence of selections, the members of one data centre are selected equally often, to
/// within one, whatever the mix of levels.
///
/// The levels have the same meaning as in datacake, and this selector passes its tests except one.
/// That test selects three from two local and two remote members, and expects two local ones. This
/// selector strictly prefers other data centres, so it selects two remote members and one local.
#[derive(Clone, Copy, Debug, Default)]
pub struct Spread;

impl NodeSelector for Spread {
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
                others_first(on, feasible(on, level.required(on))?, out);
            }
            _ => majority(on, level, out),
        }
        Ok(())
    }

    fn allows_ejection(&self) -> bool {
        true
    }

    fn preference(&self) -> Preference {
        Preference::DataCenter
    }
}

/// A selector that prefers the local data centre. Use it for fast answers.
///
/// `One`, `Two`, `Three` and `Quorum` rotate through the members of the local data centre. If those
/// are too few, the rest come from the other data centres, as with [`Spread`]. The other levels
/// behave as in `Spread`. So the other data centres get equal shares, whatever their sizes.
#[derive(Clone, Copy, Debug, Default)]
pub struct LocalFirst;

impl NodeSelector for LocalFirst {
    fn select(
        &self,
        on: &Topology,
        level: Consistency,
        out: &mut Picks,
    ) -> Result<(), SelectError> {
        out.clear();
        match level {
            Consistency::One | Consistency::Two | Consistency::Three | Consistency::Quorum => {
                let required = feasible(on, level.required(on))?;
                let here = required.min(on.zone(on.local_zone()).len());
                out.reserve(required);
                on.take(on.local_zone(), here, out);
                on.take_evenly(Pool::Others, required - here, out);
            }
            _ => majority(on, level, out),
        }
        Ok(())
    }

    fn allows_ejection(&self) -> bool {
        true
    }

    fn preference(&self) -> Preference {
        Preference::DataCenter
    }
}

/// Appends `required` members to `out`, preferring those outside the local data centre. The
/// topology must have that many members.
#[inline]
fn others_first(on: &Topology, required: usize, out: &mut Picks) {
    if required < on.zones().len() {
        // There are enough other data centres, none of them empty, to take one member from each.
        on.take_one_each(required, out);
    } else {
        let there = required.min(on.others_len());
        on.take_evenly(Pool::Others, there, out);
        on.take(on.local_zone(), required - there, out);
    }
}

/// Appends the members for a quorum level or `All` to `out`, in rotation. These levels cannot fail,
/// because they never need more than the live members. Appends nothing for other levels.
pub(super) fn majority(on: &Topology, level: Consistency, out: &mut Picks) {
    out.reserve(level.required(on));
    let take_quorum = |zone, out: &mut Picks| on.take(zone, on.zone_quorum(zone), out);
    match level {
        Consistency::Quorum => on.take_evenly(Pool::Everywhere, on.quorum(), out),
        Consistency::LocalQuorum => take_quorum(on.local_zone(), out),
        Consistency::EachQuorum => on.zones().for_each(|zone| take_quorum(zone, out)),
        Consistency::All => out.extend(on.iter()),
        Consistency::None | Consistency::One | Consistency::Two | Consistency::Three => {}
    }
}
