//! The order in which a replica asks those in several data centres, unless its node was given a
//! selector (PROTOCOL.md §6.3.1).

use std::time::Duration;

use chinwag::NodeId;
use chinwag::select::Topology;

/// Returns the members of `topology`: the local ones, and then each other data centre by its round
/// trip. `turn` rotates the members of each data centre, to spread the load.
pub(super) fn by_distance(topology: &Topology, turn: usize) -> Vec<NodeId> {
    let mut sites: Vec<_> = topology.data_centers().collect();
    sites.sort_by_key(|(name, _)| {
        let is_remote = *name != topology.local_data_center();
        (is_remote, topology.data_center_rtt(name).unwrap_or(Duration::MAX))
    });

    let mut order = Vec::with_capacity(topology.len());
    for (_, members) in sites {
        let start = order.len();
        let count = members.len();
        order.extend(members);
        order[start..].rotate_left(turn % count.max(1));
    }
    order
}

/// Changes an order by distance so that at most `local_max` local replicas precede the remote ones.
/// A write that needs more answers then waits for another data centre.
pub(super) fn limit_local<T>(order: &mut [T], local_max: usize, is_local: impl Fn(&T) -> bool) {
    let local = order.iter().take_while(|candidate| is_local(candidate)).count();
    let first = local.min(local_max);
    order[first..].rotate_left(local - first);
}
