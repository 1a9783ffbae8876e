//! The names of the families of faults.

/// The names of the fault families that the ordinary swarm (random fault plan) draws.
/// [`ODD_FAMILIES`] has the others.
pub const FAMILIES: [&str; 25] = [
    "loss",
    "burst",
    "delay",
    "duplicate",
    "reorder",
    "corrupt",
    "truncate",
    "mtu",
    "no_datagrams",
    "partition",
    "one_way",
    "full_pause",
    "io_block",
    "crash",
    "clock",
    "leave",
    "user",
    "early_timers",
    "bandwidth",
    "half_open",
    "stream_reset",
    "flapping",
    "slow_reader",
    "offset",
    "lookup",
];

/// The names of the fault families that only the odd swarm draws
/// ([`swarm::odd`](super::swarm::odd)).
pub const ODD_FAMILIES: [&str; 21] = [
    "no_streams",
    "opens_lost",
    "opens_refused",
    "proxy",
    "names_partial",
    "names_changing",
    "names_foreign",
    "names_slow",
    "names_never",
    "nat",
    "other_address",
    "mapped",
    "host_moves",
    "take_over",
    "ipv6",
    "suspend",
    "suspend_wall",
    "restart_behind",
    "twin",
    "foreign_cluster",
    "descriptors",
];
