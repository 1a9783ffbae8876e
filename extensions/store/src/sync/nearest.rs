//! The distances of replicas: the order in which they are asked, and the time that an answer takes
//! (PROTOCOL.md §6.3.1, §6.3.14).
//!
//! Like Cassandra's snitch, this module puts the local data centre first, and the others in the
//! order of their measured round trips. It affects which replicas are asked first and how long an
//! optional answer is awaited, but never how many answers a level needs.

use std::time::Duration;

use chinwag::NodeId;
use chinwag::select::Topology;

use crate::replica::Replica;

/// The number of round trips that an answer may take. It allows for a round trip that has grown
/// since it was measured, or for a new connection.
const ROUND_TRIPS_MAX: u32 = 4;

/// The round trip that is assumed until one is measured: that between two continents.
const RTT_UNKNOWN: Duration = Duration::from_millis(250);

/// The time that an answer may take however near its sender is, because a busy host delays it too.
const ANSWER_TIME_MIN: Duration = Duration::from_millis(50);

/// Returns the time within which a healthy `peer` answers a small request that needs no disk.
pub(super) fn answer_time_max(replica: &Replica, peer: NodeId) -> Duration {
    let rtt = replica.standing.round_trip(peer).unwrap_or(RTT_UNKNOWN);
    rtt.saturating_mul(ROUND_TRIPS_MAX).max(ANSWER_TIME_MIN)
}

/// Returns the members of `topology`: the local ones, and then each other data centre by its round
/// trip. `rotation` rotates the members of each data centre, to spread the load.
pub(super) fn by_distance(topology: &Topology, rotation: usize) -> Vec<NodeId> {
    let mut dcs: Vec<_> = topology.data_centers().collect();
    dcs.sort_by_key(|(name, _)| {
        let is_remote = *name != topology.local_data_center();
        (is_remote, topology.data_center_rtt(name).unwrap_or(Duration::MAX))
    });

    let mut order = Vec::with_capacity(topology.len());
    for (_, members) in dcs {
        let start = order.len();
        let count = members.len();
        order.extend(members);
        order[start..].rotate_left(rotation % count.max(1));
    }
    order
}

/// Moves all local replicas but the first `local_max` to the end of `order`. A write that needs
/// more answers then asks a remote replica among the first.
pub(super) fn limit_local<T>(order: &mut Vec<T>, local_max: usize, is_local: impl Fn(&T) -> bool) {
    let mut local_count = 0;
    let is_surplus = |candidate: &mut T| {
        local_count += usize::from(is_local(candidate));
        is_local(candidate) && local_count > local_max
    };

    let surplus = Vec::from_iter(order.extract_if(.., is_surplus));
    order.extend(surplus);
}
