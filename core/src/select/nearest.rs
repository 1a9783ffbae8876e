//! [`Nearest`]: prefers the data centres with the shortest round trips.

use super::spread::majority;
use super::{Consistency, NodeSelector, Picks, Preference, SelectError, Topology, feasible};

/// A selector that prefers the nearest data centres. Use it for fast answers when data centres are
/// far apart.
///
/// `One`, `Two`, `Three` and `Quorum` take members of the local data centre in turn, then those of
/// the data centre with the shortest round trip, and so on. The round trip to a data centre is the
/// median of those to its members, which the node's probes measure
/// ([`Member::rtt`](crate::membership::Member::rtt)); data centres that have not been measured come
/// last, by name. The other levels are those of [`Spread`](super::Spread).
///
/// A new node knows no round-trip times, and measures one member in each `probe_interval`. A guest
/// never measures round-trip times.
///
/// Members of one data centre are selected in rotation, whatever their round trips. If the other
/// data centres are about equally far, [`LocalFirst`](super::LocalFirst) spreads calls better.
#[derive(Clone, Copy, Debug, Default)]
pub struct Nearest;

impl NodeSelector for Nearest {
    fn select(
        &self,
        on: &Topology,
        level: Consistency,
        out: &mut Picks,
    ) -> Result<(), SelectError> {
        out.clear();
        match level {
            Consistency::One | Consistency::Two | Consistency::Three | Consistency::Quorum => {
                let mut missing = feasible(on, level.required(on))?;
                out.reserve(missing);
                for zone in core::iter::once(on.local_zone()).chain(on.by_distance()) {
                    let count = missing.min(on.zone(zone).len());
                    on.take(zone, count, out);
                    missing -= count;
                }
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
