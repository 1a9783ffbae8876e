//! `cargo bench -p chinwag-benches --bench membership [-- --quick] [--json FILE]`: first comes one
//! machine of each project, with scripted peers, and then clusters of them in virtual time.

use std::cell::RefCell;
use std::hint::black_box;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use super::{Machine, Make, UPDATES};
use crate::cluster::{self, JOINS_FOR_MAX, SECOND, Sent, Virtual};
use crate::harness::{Entrant, Harness, cpu_time, prepared};
use crate::table::{Better, Role, Table, figure};

/// The rows of other projects.
#[derive(Default)]
pub struct Peers {
    /// Their single machines.
    pub makes: &'static [Make],
    /// Their clusters.
    pub clusters: &'static [Kind],
}

impl Peers {
    /// Returns chinwag's machine, and then those of the peers.
    pub(crate) fn every_make(&self) -> Vec<Make> {
        [&[Make::CHINWAG], self.makes].concat()
    }
}

/// Runs the bench as the command line says. The program `child` must call
/// [`child::main`](super::child::main) with the same peers.
pub fn main(peers: &Peers, child: &Path) {
    let (common, mut harness) = Harness::from_args();
    let members: &[u64] = if common.test { &[100] } else { &[100, 1_000, 10_000] };
    let nodes: &[u32] = match (common.test, common.quick) {
        (true, _) => &[8],
        (_, true) => &[32, 128],
        _ => &[32, 256, 1_000],
    };
    let makes = peers.every_make();
    let kinds = [&[CHINWAG], peers.clusters].concat();

    let mut tables = vec![
        update(&makes, members, &mut harness, false),
        update(&makes, members, &mut harness, true),
        ping(&makes, members, &mut harness),
        heap(&makes, members, child),
    ];
    tables.extend(clusters(&kinds, nodes, &mut harness));
    common.report(tables);
}

const KNOWN: &str = "One state machine receives datagrams of 20 updates with nothing new, in its \
    project's own format. Decoding and polling are included. chitchat has no comparable operation.";

const NEW: &str = "The same, but every update raises a member's incarnation, as a refutation does: \
    the record changes, and the news is queued to be passed on.";

/// Returns a column heading.
fn group(count: u64, of: &str) -> String {
    let count = if count < 1_000 { count.to_string() } else { figure(count as f64) };
    format!("{count} {of}")
}

/// Measures the nanoseconds per update.
fn update(makes: &[Make], members: &[u64], harness: &mut Harness, is_new: bool) -> Table {
    let (id, title, about) = match is_new {
        false => ("membership-known", "An update that says what is known", KNOWN),
        true => ("membership-new", "An update that changes a record", NEW),
    };
    let mut table =
        Table::new(id, title, "ns an update", Better::Lower).about(about).base("chinwag");
    for &members in members {
        let entrants = makes.iter().map(|make| {
            let machine = make.start(members);
            if is_new { new(*make, machine, members) } else { known(*make, machine, members) }
        });
        harness.measure(&mut table, &group(members, "members"), entrants.collect(), UPDATES as f64);
    }
    table
}

fn known<'a>(make: Make, mut machine: Box<dyn Machine>, members: u64) -> Entrant<'a> {
    let datagrams = (0..members / UPDATES).map(|at| machine.updates(at * UPDATES, 0));
    let datagrams: Vec<Vec<u8>> = datagrams.collect();
    let mut at = 0;
    Entrant::new(make.role, make.name, move || {
        at = (at + 1) % datagrams.len();
        machine.hear(black_box(&datagrams[at]));
    })
}

fn new<'a>(make: Make, machine: Box<dyn Machine>, members: u64) -> Entrant<'a> {
    let machine = RefCell::new(machine);
    let mut next = members;
    Entrant::timed(make.role, make.name, move |count| {
        let prepare = || {
            let incarnation =
                u32::try_from(next / members).expect("a bench does not run for so long");
            let datagram = machine.borrow().updates(next % members, incarnation);
            next += UPDATES;
            datagram
        };
        prepared(count, prepare, |datagram| machine.borrow_mut().hear(black_box(datagram)))
    })
}

/// Nanoseconds from a ping to its answer.
fn ping(makes: &[Make], members: &[u64], harness: &mut Harness) -> Table {
    let about = "The same machine is pinged and answers, with no news to pass on: half of what a \
        node does in an idle second.";
    let mut table = Table::new("membership-ping", "A ping, answered", "ns", Better::Lower);
    table = table.about(about).base("chinwag");
    for &members in members {
        let entrants = makes.iter().map(|make| {
            let mut machine = make.start(members);
            let ping = machine.ping();
            Entrant::new(make.role, make.name, move || {
                black_box(machine.answer(black_box(&ping)));
            })
        });
        harness.measure(&mut table, &group(members, "members"), entrants.collect(), 1.0);
    }
    table
}

/// Heap bytes for each known member.
fn heap(makes: &[Make], members: &[u64], child: &Path) -> Table {
    let about = "A machine's heap beyond that of a machine with 20 members, for each further \
        member, counted in a process of its own. Spare capacity counts when it is allocated, so \
        small sizes can look cheap. A member is what each \
        project knows of one: an address, an id or a name, a state, no metadata; foca's identity \
        is the address alone.";
    let mut table = Table::new("membership-heap", "Memory of a member", "bytes", Better::Lower);
    table = table.about(about).base("chinwag");
    for &members in members {
        for make in makes {
            let output = Command::new(child).args([make.name, &members.to_string()]).output();
            let output = output.expect("cargo has built it");
            let bytes = String::from_utf8_lossy(&output.stdout).trim().parse();
            let bytes = bytes.unwrap_or_else(|_| {
                panic!("{}: {}", child.display(), String::from_utf8_lossy(&output.stderr))
            });
            table.add(make.role, make.name, &group(members, "members"), vec![bytes]);
        }
    }
    table
}

/// A project whose clusters are compared.
#[derive(Clone, Copy)]
pub struct Kind {
    /// Its name in tables.
    pub name: &'static str,
    /// Its role in the comparison.
    pub role: Role,
    /// The largest cluster size. Larger clusters would take minutes.
    pub nodes_max: u32,
    /// The seconds to wait for gossip about the joins to end. Idle bytes are then counted for the
    /// same time.
    pub settles_for: u64,
    /// Starts a cluster of so many nodes.
    pub start: fn(u32) -> Box<dyn Virtual>,
}

const CHINWAG: Kind = Kind {
    name: "chinwag",
    role: Role::Main,
    nodes_max: u32::MAX,
    settles_for: 120,
    start: |nodes| Box::new(cluster::Chinwag::new(nodes)),
};

const CLUSTERS: &str = "Whole clusters run on one thread in virtual time, with each project's LAN \
    settings, latencies of 250 to 500 µs (twice that on streams) and no faults. The event queue's \
    work is included. chinwag runs in its simulator, which also hashes every payload, with a data \
    centre in its metadata. chitchat gossips once a second, on tokio with virtual time and no \
    sockets; its optional newer format compresses digests. ";

fn clusters(kinds: &[Kind], sizes: &[u32], harness: &mut Harness) -> Vec<Table> {
    let table = |id: &str, title: &str, unit: &str, about: &str| {
        Table::new(id, title, unit, Better::Lower)
            .about(&format!("{CLUSTERS}{about}"))
            .base("chinwag")
    };
    let joins =
        "Nodes start a millisecond after one another; the first three are the seeds of all.";
    let mut tables = Joins {
        time: table(
            "join-time",
            "A join: until all see all",
            "seconds of virtual time",
            &format!(
                "{joins} Without a number: not whole after {JOINS_FOR_MAX} s. One run: another \
                    seed gives another number."
            ),
        ),
        bytes: table("join-bytes", "A join: bytes", "kB sent by each node", joins),
        cpu: table("join-cpu", "A join: CPU", "ms a node", joins),
    };
    let (settled, mut cpu, mut bytes, mut datagrams) = (
        "All see all and all news has been gossiped.",
        table(
            "idle-cpu",
            "An idle second: CPU",
            "ns a node-second",
            "All see all and all news has been gossiped.",
        ),
        table("idle-bytes", "An idle second: bytes", "bytes sent by each node a second", ""),
        table(
            "idle-datagrams",
            "An idle second: datagrams",
            "datagrams sent by each node a second",
            "",
        ),
    );
    bytes.about.push_str(settled);
    datagrams.about.push_str(settled);
    for &nodes in sizes {
        let group = group(u64::from(nodes), "nodes");
        let joined = join(&mut tables, kinds, nodes, if nodes < 1_000 { 3 } else { 1 });
        let mut entrants = Vec::new();
        for (kind, mut cluster) in joined {
            cluster.run_for(kind.settles_for * SECOND);
            let before = cluster.sent();
            cluster.run_for(kind.settles_for * SECOND);
            let sent = cluster.sent().since(before);
            let node_seconds = (kind.settles_for * u64::from(nodes)) as f64;
            bytes.add(kind.role, kind.name, &group, vec![total(sent) / node_seconds]);
            datagrams.add(kind.role, kind.name, &group, vec![sent.datagrams as f64 / node_seconds]);
            entrants.push(Entrant::new(kind.role, kind.name, move || cluster.run_for(SECOND)));
        }
        harness.measure(&mut cpu, &group, entrants, f64::from(nodes));
    }
    vec![cpu, bytes, datagrams, tables.time, tables.bytes, tables.cpu]
}

struct Joins {
    time: Table,
    bytes: Table,
    cpu: Table,
}

/// Measures the join of each kind of cluster in turn, and returns the clusters that converged.
fn join(
    tables: &mut Joins,
    kinds: &[Kind],
    nodes: u32,
    rounds: usize,
) -> Vec<(Kind, Box<dyn Virtual>)> {
    let group = group(u64::from(nodes), "nodes");
    let mut cpu = vec![Vec::new(); kinds.len()];
    let mut last = Vec::new();
    for _ in 0..rounds {
        last.clear();
        for (kind, cpu) in kinds.iter().zip(&mut cpu).filter(|(kind, _)| nodes <= kind.nodes_max) {
            let mut cluster = (kind.start)(nodes);
            let mut took = Duration::ZERO;
            while !cluster.is_converged() && cluster.now() < JOINS_FOR_MAX * SECOND {
                let begun = cpu_time();
                cluster.run_for(SECOND / 10);
                took += cpu_time() - begun;
            }
            if cluster.is_converged() {
                cpu.push(took.as_secs_f64() * 1e3 / f64::from(nodes));
                last.push((*kind, cluster));
            }
        }
    }
    for (kind, cpu) in kinds.iter().zip(cpu) {
        tables.cpu.add(kind.role, kind.name, &group, cpu);
    }
    for (kind, cluster) in &last {
        let seconds = cluster.now() as f64 / SECOND as f64;
        tables.time.add(kind.role, kind.name, &group, vec![seconds]);
        let bytes = total(cluster.sent()) / 1e3 / f64::from(nodes);
        tables.bytes.add(kind.role, kind.name, &group, vec![bytes]);
    }
    last
}

/// Returns the sum of datagram and stream bytes.
fn total(sent: Sent) -> f64 {
    (sent.datagram_bytes + sent.stream_bytes) as f64
}
