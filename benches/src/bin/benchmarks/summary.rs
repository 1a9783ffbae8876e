//! The summary at the top of the page: chinwag beside the best peer, for a few chosen figures.

use chinwag_benches::table::{Better, Role, Table, figure};

/// A table's id, one of its columns, and what the figure is called.
const FIGURES: [(&str, &str, &str); 13] = [
    ("membership-known", "1,000 members", "handling an update, 1,000 members (ns)"),
    ("membership-heap", "1,000 members", "memory per member, 1,000 members (bytes)"),
    ("idle-bytes", "256 nodes", "idle traffic per node, 256 nodes (bytes/s)"),
    ("join-time", "1,000 nodes", "1,000 nodes join (s)"),
    ("vanished-all", "32 nodes, p50", "a lost host is known to all, 32 nodes (s)"),
    ("vanished-all", "1,000 nodes, p50", "a lost host is known to all, 1,000 nodes (s)"),
    ("killed-all", "256 nodes, p50", "a killed process is known to all, 256 nodes (s)"),
    ("loss-bytes", "128 nodes", "traffic per node at 20 % loss (bytes/s)"),
    ("rpc-p50", "32 B", "latency of a 32 B call (µs)"),
    ("rpc-one", "32 B", "32 B calls per second, one connection"),
    ("rpc-one", "1 MiB", "1 MiB calls per second, one connection"),
    ("sim", "1000 nodes", "simulated node-seconds per second, 1,000 nodes"),
    ("store-puts", "by 64 writers", "store writes per second, three replicas in memory"),
];

pub(crate) const HEAD: &str = "| figure | chinwag | best peer | |\n|---|---:|---:|---|\n";

/// Returns the summary's rows for `table`, with the better figure in bold.
pub(crate) fn rows(table: &Table) -> String {
    let chosen = FIGURES.iter().filter(|(id, ..)| *id == table.id);
    chosen.filter_map(|(_, group, label)| row(table, group, label)).collect()
}

fn row(table: &Table, group: &str, label: &str) -> Option<String> {
    let column = table.groups.iter().position(|known| known == group)?;
    let own = table.median(table.main()?, column)?;
    let cost = |value: f64| if table.better == Better::Lower { value } else { -value };
    let peers = table.contenders.iter().enumerate().filter(|(_, peer)| peer.role == Role::Peer);
    let (name, best) = peers
        .filter_map(|(row, peer)| Some((&peer.name, table.median(row, column)?)))
        .min_by(|one, other| cost(one.1).total_cmp(&cost(other.1)))?;
    let cell = |value: f64, other: f64| match cost(value) < cost(other) {
        true => format!("**{}**", figure(value)),
        false => figure(value),
    };
    Some(format!("| {label} | {} | {} | {name} |\n", cell(own, best), cell(best, own)))
}
