//! The oracles that would detect a wrong reaction to each family of faults.

/// Returns the names of the oracles that are most likely to fail if the cluster mishandles a fault
/// of `family`. All other oracles run too, unless the fault excuses what they check.
pub fn watched_by(family: &str) -> &'static [&'static str] {
    match family {
        "loss" | "burst" => &["accuracy", "convergence"],
        "delay" => &["accuracy", "convergence", "rpc_deadline"],
        "duplicate" => &["broadcast_once", "event_order"],
        "reorder" => &["incarnation_lattice", "event_order"],
        "corrupt" => &["poll_contract", "panic"],
        "truncate" => &["convergence", "panic"],
        "mtu" | "no_datagrams" => &["convergence"],
        "partition" => &["one_cluster", "no_resurrection", "rpc_pending"],
        "one_way" => &["accuracy", "one_cluster"],
        "flapping" => &["one_cluster", "rests", "rpc_heals"],
        "full_pause" => &["accuracy", "rests", "rpc_deadline"],
        "io_block" => &["accuracy", "suspicion_time", "rpc_pending"],
        "crash" => &["no_resurrection", "rpc_never_ran", "who_is_reached"],
        "clock" => &["hlc_rises", "hlc_bound", "rpc_deadline"],
        "offset" => &["hlc_causality", "hlc_bound"],
        "leave" => &["accuracy", "self_is_alive", "leave"],
        "user" => &["owners_word", "own_life", "broadcast_once"],
        "early_timers" => &["poll_contract", "suspicion_time"],
        "bandwidth" => &["resources", "convergence", "rpc_heals"],
        "half_open" => &["rpc_pending", "rpc_heals"],
        "stream_reset" => &["rpc_once", "rpc_never_ran", "rpc_heals"],
        "slow_reader" => &["resources", "convergence", "rpc_pending"],
        "lookup" | "names_partial" | "names_changing" | "names_slow" | "names_never" => {
            &["one_cluster", "vacuity"]
        }
        "names_foreign" => &["one_cluster", "no_forged_incarnation"],
        "no_streams" => &["accuracy", "convergence", "rpc_pending"],
        "opens_lost" => &["accuracy", "rpc_pending", "rpc_heals"],
        "opens_refused" => &["accuracy", "rpc_never_ran", "rpc_heals"],
        "proxy" => &["accuracy", "rpc_never_ran"],
        "nat" | "other_address" | "mapped" => &["accuracy", "owners_word"],
        "host_moves" => &["one_cluster", "rpc_heals"],
        "take_over" => &["one_cluster", "owners_word", "who_is_reached"],
        "ipv6" => &["convergence", "start"],
        "suspend" => &["rests", "rpc_pending"],
        "suspend_wall" => &["hlc_rises", "rests"],
        "restart_behind" => &["one_cluster", "no_resurrection", "who_is_reached"],
        "twin" => &["accuracy", "who_is_reached", "one_cluster"],
        "foreign_cluster" => &["no_forged_incarnation", "one_cluster"],
        "descriptors" => &["accuracy", "rpc_never_ran", "rpc_heals"],
        _ => &[],
    }
}
