//! The tables of `docs/benchmarks.md`. Its prose is written by hand, and a comment above each
//! generated table says what to put there:
//!
//! | comment | table |
//! |---|---|
//! | `<!-- table summary -->` | chinwag beside the best peer, for a few chosen figures |
//! | `<!-- table wins -->` | every case in which a peer's median is better |
//! | `<!-- table ratios -->` | chosen ratios of calls, with the range of their rounds |

use chinwag_benches::rpc::TAUGHT;
use chinwag_benches::table::{Better, Role, Table, median};

/// A table's id, one of its columns, chinwag's row, and the figure's name in the summary.
const SUMMARY: [(&str, &str, &str, &str); 12] = [
    ("membership-new", "1,000 members", "chinwag", "handling an update, 1,000 members (ns)"),
    ("join-time", "1,000 nodes", "chinwag", "simulated: 1,000 nodes join (s)"),
    ("vanished-all", "1,000 nodes, p50", "chinwag", "simulated: 1,000 know of a lost host (s)"),
    ("killed-all", "256 nodes, p50", "chinwag", "simulated: 256 know of a killed process (s)"),
    ("rpc-p50", "32 B", "chinwag", "latency of a 32 B call (µs)"),
    ("rpc-one", "32 B", "chinwag", "32 B calls per second, one connection"),
    ("rpc-taught", "100 B", TAUGHT, "100 B calls per second: balanced, encrypted, handler waits"),
    ("rpc-taught-cpu", "100 B", TAUGHT, "their CPU time, both sides (µs)"),
    ("mesh-calls", "8 nodes", "chinwag", "calls per second, eight encrypted nodes"),
    ("mesh-p99", "8 nodes", "chinwag", "their p99 (µs)"),
    ("mesh-memory", "8 nodes", "chinwag", "their memory (MB)"),
    ("store-single", "puts, 64 tasks", "chinwag, in memory", "store writes per second, in memory"),
];

/// A table's id, one of its columns, two of its rows, and the name of their ratio.
const RATIOS: [(&str, &str, [&str; 2], &str); 5] = [
    ("rpc-one", "32 B", ["chinwag", "baseline"], "32 B, one connection"),
    ("rpc-four", "32 B", ["chinwag", "baseline"], "32 B, four connections"),
    ("rpc-one", "32 B", [WAITING, "baseline"], "handler waits, one"),
    ("rpc-four", "32 B", [WAITING, "baseline"], "handler waits, four"),
    ("rpc-one", "1 MiB", ["chinwag, Vec", "tarpc"], "1 MiB `Vec`, to tarpc"),
];

const WAITING: &str = "chinwag, handler waits";

/// Returns `page` with new tables, or an error that names a table that cannot be made.
pub(crate) fn refresh(page: &str, tables: &[Table]) -> Result<String, String> {
    let mut text = String::new();
    let mut lines = page.lines().peekable();
    while let Some(line) = lines.next() {
        text += &format!("{line}\n");
        let wanted = line.strip_prefix("<!-- table ").and_then(|rest| rest.strip_suffix(" -->"));
        let Some(wanted) = wanted else { continue };
        while lines.next_if(|line| line.starts_with('|')).is_some() {}
        text += &match wanted {
            "summary" => summary(tables),
            "wins" => wins(tables),
            "ratios" => ratios(tables).ok_or("not measured: ratios")?,
            _ => return Err(format!("no such table: {wanted}")),
        };
    }
    Ok(text)
}

fn summary(tables: &[Table]) -> String {
    let mut text = String::from("| figure | chinwag | best peer | |\n|---|---:|---:|---|\n");
    for (id, group, own, label) in SUMMARY {
        let cells = beside_best_peer(tables, id, group, own);
        text += &format!("| {label} | {} |\n", cells.as_deref().unwrap_or("– | – | –"));
    }
    text
}

/// Returns three cells: the median of the row `own`, that of the best peer with the same setup, and
/// that peer's name.
fn beside_best_peer(tables: &[Table], id: &str, group: &str, own: &str) -> Option<String> {
    let table = tables.iter().find(|table| table.id == id)?;
    let column = table.groups.iter().position(|known| known == group)?;
    let own_row = table.contenders.iter().position(|row| row.name == own)?;
    let own = table.median(own_row, column)?;
    let (name, best) = peers(table)
        .filter(|(_, name)| same_setup(table, name).or(table.main()) == Some(own_row))
        .filter_map(|(row, name)| Some((name, table.median(row, column)?)))
        .min_by(|one, other| cost(table, one.1).total_cmp(&cost(table, other.1)))?;
    Some(format!("{} | {} | {name}", table.figure(own), table.figure(best)))
}

/// The ratios of rates, and of the CPU time in the table that belongs to each.
fn ratios(tables: &[Table]) -> Option<String> {
    let mut text = String::from("| ratio to the baseline | rate | CPU |\n|---|---:|---:|\n");
    for (id, group, rows, label) in RATIOS {
        let rate = spread(tables, id, group, rows)?;
        let cpu = spread(tables, &format!("{id}-cpu"), group, rows)?;
        text += &format!("| {label} | {rate} | {cpu} |\n");
    }
    Some(text)
}

/// Returns the median of the rounds' ratios of two rows, and their range in brackets.
fn spread(tables: &[Table], id: &str, group: &str, rows: [&str; 2]) -> Option<String> {
    let table = tables.iter().find(|table| table.id == id)?;
    let column = table.groups.iter().position(|known| known == group)?;
    let [own, base] = rows.map(|name| table.contenders.iter().find(|row| row.name == name));
    let rounds = own?.rounds.get(column)?.iter().zip(base?.rounds.get(column)?);
    let mut ratios: Vec<f64> = rounds.map(|(own, base)| own / base).collect();
    ratios.sort_by(f64::total_cmp);
    let least = table.figure(*ratios.first()?);
    let most = table.figure(*ratios.last()?);
    Some(format!("{} ({least}–{most})", table.figure(median(ratios)?)))
}

/// Compares the medians that the tables show, so that the list cannot contradict them.
fn wins(tables: &[Table]) -> String {
    let mut text = String::from("| figure | peer | peer / chinwag |\n|---|---|---|\n");
    for table in tables {
        for (row, name) in peers(table) {
            let Some(own_row) = same_setup(table, name).or(table.main()) else { continue };
            let cases = table.groups.iter().enumerate().filter_map(|(column, group)| {
                let peer = table.median(row, column)?;
                let own = table.median(own_row, column)?;
                let is_better = cost(table, peer) < cost(table, own);
                let peer = table.figure(peer);
                let own = table.figure(own);
                (is_better && peer != own).then(|| format!("{group}: {peer}/{own}"))
            });
            let cases = cases.collect::<Vec<_>>().join("; ");
            if !cases.is_empty() {
                text += &format!("| {} ({}) | {name} | {cases} |\n", table.title, table.unit);
            }
        }
    }
    text
}

/// Returns chinwag's row with the setup of `peer`: "chinwag, durable" for "Valkey, durable".
fn same_setup(table: &Table, peer: &str) -> Option<usize> {
    let (_, setup) = peer.split_once(", ")?;
    table.contenders.iter().position(|row| row.name.strip_prefix("chinwag, ") == Some(setup))
}

/// Returns the row and name of each peer.
fn peers(table: &Table) -> impl Iterator<Item = (usize, &str)> {
    let rows = table.contenders.iter().enumerate();
    rows.filter(|(_, row)| row.role == Role::Peer).map(|(at, row)| (at, &*row.name))
}

/// Returns a number that is lower for a better value.
fn cost(table: &Table, value: f64) -> f64 {
    if table.better == Better::Lower { value } else { -value }
}
