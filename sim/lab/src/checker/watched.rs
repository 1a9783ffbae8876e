//! The oracles that would detect a wrong reaction to each family of faults.

use chinwag_sim::__internals::checker::Oracle::{self, *};

/// Returns the oracles that are most likely to fail if the cluster mishandles a fault of
/// `family`. All other oracles run too, unless the fault excuses what they check.
pub fn watched_by(family: &str) -> &'static [Oracle] {
    match family {
        "loss" | "burst" => &[Accuracy, Convergence],
        "delay" => &[Accuracy, Convergence, RpcDeadline],
        "duplicate" => &[BroadcastOnce, EventOrder],
        "reorder" => &[IncarnationLattice, EventOrder],
        "corrupt" => &[PollContract, Panic],
        "truncate" => &[Convergence, Panic],
        "mtu" | "no_datagrams" => &[Convergence],
        "partition" => &[OneCluster, NoResurrection, RpcPending],
        "one_way" => &[Accuracy, OneCluster],
        "flapping" => &[OneCluster, Rests, RpcHeals],
        "full_pause" => &[Accuracy, Rests, RpcDeadline],
        "io_block" => &[Accuracy, SuspicionTime, RpcPending],
        "crash" => &[NoResurrection, RpcNeverRan, WhoIsReached],
        "clock" => &[HlcRises, HlcBound, RpcDeadline],
        "offset" => &[HlcCausality, HlcBound],
        "leave" => &[Accuracy, SelfIsAlive, Leave],
        "user" => &[OwnersWord, OwnLife, BroadcastOnce],
        "early_timers" => &[PollContract, SuspicionTime],
        "bandwidth" => &[Resources, Convergence, RpcHeals],
        "half_open" => &[RpcPending, RpcHeals],
        "stream_reset" => &[RpcOnce, RpcNeverRan, RpcHeals],
        "slow_reader" => &[Resources, Convergence, RpcPending],
        "lookup" | "names_partial" | "names_changing" | "names_slow" | "names_never" => {
            &[OneCluster, Vacuity]
        }
        "names_foreign" => &[OneCluster, NoForgedIncarnation],
        "no_streams" => &[Accuracy, Convergence, RpcPending],
        "opens_lost" => &[Accuracy, RpcPending, RpcHeals],
        "opens_refused" => &[Accuracy, RpcNeverRan, RpcHeals],
        "proxy" => &[Accuracy, RpcNeverRan],
        "nat" | "other_address" | "mapped" => &[Accuracy, OwnersWord],
        "host_moves" => &[OneCluster, RpcHeals],
        "take_over" => &[OneCluster, OwnersWord, WhoIsReached],
        "ipv6" => &[Convergence, Start],
        "suspend" => &[Rests, RpcPending],
        "suspend_wall" => &[HlcRises, Rests],
        "restart_behind" => &[OneCluster, NoResurrection, WhoIsReached],
        "twin" => &[Accuracy, WhoIsReached, OneCluster],
        "foreign_cluster" => &[NoForgedIncarnation, OneCluster],
        "descriptors" => &[Accuracy, RpcNeverRan, RpcHeals],
        _ => &[],
    }
}
