//! `cargo bench -p chinwag-benches --bench detection [-- --quick] [--json FILE]`: the time to
//! detect failed members, and false deaths on a lossy network. It uses virtual time, so a busy host
//! does not change the results.

use chinwag_core::membership::Config;
use clap::Parser;

use super::{
    Calm, DetectionTimes, KNOWN_FOR_MAX, end_nodes, end_together, leave_alone, percentile,
};
use crate::args::Common;
use crate::cluster::{self, Ending, Virtual};
use crate::table::{Better, Role, Table, figure};

#[derive(Parser)]
#[command(about = "Failure detection, beside other projects")]
struct Args {
    #[command(flatten)]
    common: Common,
}

/// A project in the comparison.
#[derive(Clone, Copy)]
pub struct Kind {
    /// Its name in tables.
    pub name: &'static str,
    /// Its role in the comparison.
    pub role: Role,
    /// The largest cluster size. Larger clusters would take minutes.
    pub nodes_max: u32,
    /// Whether its nodes have connections, on which they could notice that a process has ended.
    pub has_connections: bool,
    /// Starts a cluster, given the number of nodes, the loss in percent and the seed.
    pub start: fn(u32, u32, u64) -> Box<dyn Virtual>,
}

const CHINWAG: &[Kind] = &[
    Kind {
        name: "chinwag",
        role: Role::Main,
        nodes_max: u32::MAX,
        has_connections: true,
        start: |nodes, loss, seed| {
            Box::new(cluster::Chinwag::with_loss(nodes, Config::lan(), loss, seed))
        },
    },
    Kind {
        name: "chinwag, fast",
        role: Role::Chinwag,
        nodes_max: u32::MAX,
        has_connections: true,
        start: |nodes, loss, seed| {
            Box::new(cluster::Chinwag::with_loss(nodes, Config::fast(), loss, seed))
        },
    },
];

const CLUSTERS: &str = "Clusters run in virtual time, with latencies of 250 to 500 µs (twice that \
    on streams). Each project has its recommended LAN settings: `Config::lan()` for chinwag (or \
    `fast()`) and kinship, and `Config::new_lan` for foca. chitchat has its default detector and \
    gossips once a second, as in Quickwit. ";

/// Runs the bench as the command line says.
pub fn main(peers: &[Kind]) {
    let Args { common } = Args::parse();
    let (sizes, count): (&[u32], usize) = match (common.test, common.quick) {
        (true, _) => (&[8], 1),
        (_, true) => (&[32, 128], 4),
        _ => (&[32, 256, 1_000], 12),
    };
    let (nodes, seconds, runs) = if common.test { (8, 5, 1) } else { (128, 120, 3) };
    let kinds = [CHINWAG, peers].concat();

    let mut tables = ends(&kinds, sizes, count);
    tables.extend(outages(&kinds, if common.test { &OUTAGES[..2] } else { &OUTAGES }, count));
    tables.extend(losses(&kinds, nodes, seconds, if common.quick { 1 } else { runs }));
    common.report(tables);
}

/// Returns four tables: the times until half and all members detect a lost host or killed process.
fn ends(kinds: &[Kind], sizes: &[u32], count: usize) -> Vec<Table> {
    let counted = format!(
        "{count} members fail in turn. A failure that is still unknown after {KNOWN_FOR_MAX} s \
            counts as {KNOWN_FOR_MAX} s."
    );
    let vanished = format!("{CLUSTERS}A member's host falls silent. {counted}");
    let killed = format!(
        "{CLUSTERS}A member's process is killed, and its kernel refuses connections. Only chinwag \
            uses that signal. foca and chitchat have no connections, so their figures are those \
            for a vanished host. {counted}"
    );
    let table = |id: &str, title: &str, about: &str| {
        Table::new(id, title, "seconds", Better::Lower).about(about).base("chinwag")
    };
    let mut tables = [
        table("vanished-half", "A host vanishes: until half of the others know", &vanished),
        table("vanished-all", "A host vanishes: until all others know", &vanished),
        table("killed-half", "A process is killed: until half of the others know", &killed),
        table("killed-all", "A process is killed: until all others know", &killed),
    ];
    for &nodes in sizes {
        for kind in kinds.iter().filter(|kind| nodes <= kind.nodes_max) {
            let endings: &[Ending] = match kind.has_connections {
                true => &[Ending::Vanished, Ending::Killed],
                false => &[Ending::Vanished],
            };
            let known = end_nodes(&|| (kind.start)(nodes, 0, 0), nodes, endings, count);
            for (known, tables) in known.iter().cycle().zip(tables.chunks_mut(2)) {
                add(&mut tables[0], kind, nodes, known, |known| known.half);
                add(&mut tables[1], kind, nodes, known, |known| known.all);
            }
        }
    }
    tables.into()
}

/// Two columns: the median of these times, and the slowest.
fn add(
    table: &mut Table,
    kind: &Kind,
    nodes: u32,
    known: &[DetectionTimes],
    pick: fn(&DetectionTimes) -> f64,
) {
    let mut times: Vec<f64> = known.iter().map(pick).collect();
    // Ratios pair values by position, so sorting compares times of the same rank.
    times.sort_by(f64::total_cmp);
    let longest = percentile(&times, 100);
    let nodes = if nodes < 1_000 { nodes.to_string() } else { figure(f64::from(nodes)) };
    table.add(kind.role, kind.name, &format!("{nodes} nodes, p50"), times);
    table.add(kind.role, kind.name, &format!("{nodes} nodes, slowest"), vec![longest]);
}

/// The outages that are measured: the number of members that fail together, and of all members.
const OUTAGES: [(u32, u32); 6] = [(1, 3), (2, 3), (3, 5), (4, 5), (6, 7), (33, 100)];

/// Returns two tables: the times until all survivors know of several lost hosts, and of several
/// killed processes. Each figure comes from `runs` clusters.
fn outages(kinds: &[Kind], sizes: &[(u32, u32)], runs: usize) -> Vec<Table> {
    let about = format!(
        "{CLUSTERS}Random members of {runs} clusters fail at the same moment. A failure that is \
            still unknown after {KNOWN_FOR_MAX} s counts as {KNOWN_FOR_MAX} s."
    );
    let kinds_of_outage = [
        ("outage-vanished", "Several hosts vanish: until all survivors know", Ending::Vanished),
        ("outage-killed", "Several processes are killed: until all survivors know", Ending::Killed),
    ];
    let measure = |(id, title, ending)| {
        let table = Table::new(id, title, "seconds", Better::Lower);
        let mut table = table.about(&about).base("chinwag");
        for &(lost, nodes) in sizes {
            for kind in kinds {
                let ending = if kind.has_connections { ending } else { Ending::Vanished };
                let run = |seed| {
                    let mut cluster = (kind.start)(nodes, 0, seed);
                    end_together(&mut *cluster, nodes, lost, ending, seed)
                };
                let mut times: Vec<f64> = (1..=runs as u64).map(run).collect();
                times.sort_by(f64::total_cmp);
                table.add(kind.role, kind.name, &format!("{lost} of {nodes}"), times);
            }
        }
        table
    };
    kinds_of_outage.map(measure).into()
}

/// The percentage of datagrams that are lost.
const LOSS: u32 = 20;

/// Two tables: false deaths, and bytes, on a network that loses a fifth of all datagrams.
fn losses(kinds: &[Kind], nodes: u32, seconds: u64, runs: u64) -> Vec<Table> {
    let about = format!(
        "{CLUSTERS}All members live, but {LOSS} of 100 datagrams are lost: those of chitchat from \
            the start, those of the others after 30 s, when all have joined. A packet of a stream \
            that is lost arrives 0.2 to 3 s late. The first minute is not counted, the next \
            {seconds} s are."
    );
    let mut deaths = Table::new(
        "loss-deaths",
        "A fifth of all datagrams is lost: false deaths",
        &format!("false deaths in {seconds} s"),
        Better::Lower,
    )
    .about(&format!("{about} A death counts once for each member that declares it."));
    let mut bytes = Table::new(
        "loss-bytes",
        "A fifth of all datagrams is lost: bytes",
        "bytes sent by each node a second",
        Better::Lower,
    )
    .about(&about)
    .base("chinwag");
    let group = format!("{nodes} nodes");
    for kind in kinds {
        let calm: Vec<_> = (1..=runs)
            .map(|seed| leave_alone(&mut *(kind.start)(nodes, LOSS, seed), nodes, seconds))
            .collect();
        let of = |pick: fn(&Calm) -> f64| calm.iter().map(pick);
        deaths.add(kind.role, kind.name, &group, of(|calm| calm.deaths as f64).collect());
        bytes.add(kind.role, kind.name, &group, of(|calm| calm.bytes).collect());
    }
    vec![deaths, bytes]
}
