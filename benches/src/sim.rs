//! `cargo bench -p chinwag-benches --bench sim [-- --quick]`: how fast virtual clusters run in
//! steady state, without oracles and with them. The rows take turns, so that a busy host slows all
//! alike. A second table has the CPU time of a story without tokio and with it.
//!
//! `-- --json FILE` writes the figures down, `-- --test` only shows whether it runs.
//!
//! `-- join [NODES]` instead lets so many nodes (10,000) join one cluster, and prints, once a
//! virtual second and at the end, how many pairs do not see each other yet, how long it took, and
//! the memory.
#![expect(clippy::print_stdout, reason = "a bench speaks to its user")]
#![expect(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "this is where time is measured"
)]

mod stories;

use std::num::NonZeroUsize;
use std::time::{Duration, Instant};

use chinwag_core::membership::Config;
use chinwag_lab::protocol::{Setup, World};
use chinwag_sim::__internals::base::choices::Seeded;
use chinwag_sim::__internals::fault::Plan;
use clap::Parser;

pub use self::stories::{HOSTS, Simulator, Work};
use crate::args::Common;
use crate::cluster::{JOINS_FOR_MAX, SECOND, START_EVERY, Virtual};
use crate::table::{Better, Role, Table};

/// After all see all, rumours die down and exchanges grow rare for so long.
const SETTLES_FOR: u64 = 120 * SECOND;

const ABOUT: &str = "How many seconds of one node's life a second of real time simulates, on one \
    core, once all see all and rumours have died down. chinwag runs in its simulator: every output \
    hashed, faults decided; with oracles, every view is judged as well. foca's machines run on the \
    simulator's queue and network, without hashes or oracles.";

#[derive(Parser)]
#[command(about = "How fast virtual clusters run")]
struct Args {
    /// Lets one large cluster join instead
    #[arg(value_parser = ["join"])]
    mode: Option<String>,
    /// The size of that cluster
    #[arg(default_value = "10000")]
    nodes: NonZeroUsize,
    #[command(flatten)]
    common: Common,
}

/// The rows of other projects.
#[derive(Default)]
pub struct Peers {
    /// Their clusters in steady state.
    pub clusters: &'static [Kind],
    /// Their simulators, which run the story.
    pub simulators: &'static [Simulator],
}

/// Another project whose clusters run in virtual time.
pub struct Kind {
    /// Its name in tables.
    pub name: &'static str,
    /// Starts a cluster of so many nodes.
    pub start: fn(u32) -> Box<dyn Virtual>,
}

struct Chinwag(World);

impl Chinwag {
    fn new(nodes: usize, checks: bool) -> Self {
        Self(World::new(setup(nodes, checks), Plan::default(), 1, Box::new(Seeded::new(1))))
    }

    /// Runs until all have started and all see all, and shows the world once a virtual second;
    /// gives the virtual time.
    fn converge(&mut self, nodes: usize, mut show: impl FnMut(&World)) -> u64 {
        // A world in which nobody has started yet disagrees about nothing.
        let all_started = START_EVERY * nodes as u64;
        let pairs = nodes as u64 * (nodes as u64 - 1);
        loop {
            self.run_for(SECOND / 10);
            let now = self.0.now().as_nanos();
            if now.is_multiple_of(SECOND) {
                show(&self.0);
            }
            // Counted first: to compare every pair of ten thousand nodes takes longer than to
            // simulate the tenth of a second.
            if now >= all_started && self.0.sights() == pairs && self.0.unconverged().is_none() {
                return now;
            }
        }
    }

    fn run_for(&mut self, nanos: u64) {
        self.0
            .run_until(self.0.now() + Duration::from_nanos(nanos))
            .expect("a calm network violates nothing");
    }
}

fn setup(nodes: usize, checks: bool) -> Setup {
    Setup {
        nodes,
        config: Config::lan(),
        start_every: Duration::from_nanos(START_EVERY),
        checks,
        ..Setup::default()
    }
}

/// A row's role and name, and a function that runs its cluster for some nanoseconds.
type Entrant = (Role, &'static str, Box<dyn FnMut(u64)>);

/// Runs the bench as the command line says.
pub fn main(peers: &Peers) {
    let Args { mode, nodes, common } = Args::parse();
    if mode.is_some() {
        return join(nodes.get());
    }
    let mut table =
        Table::new("sim", "Steady state in virtual time", "node-seconds a second", Better::Higher);
    table = table.about(ABOUT).base("chinwag");
    for nodes in if common.test { &[5][..] } else { &[5, 50, 1_000] } {
        steady(peers.clusters, *nodes, common.quick || common.test, &mut table);
    }
    let (rounds, seconds) =
        if common.test { (1, 1) } else { (if common.quick { 3 } else { 11 }, 60) };
    common.report(vec![table, stories::measure(peers.simulators, rounds, seconds)]);
}

/// Steady state at one size.
fn steady(peers: &[Kind], nodes: usize, is_quick: bool, table: &mut Table) {
    let mut entrants: Vec<Entrant> = Vec::new();
    let worlds = [("chinwag", Role::Main, false), ("chinwag, oracles", Role::Chinwag, true)];
    for (name, role, checks) in worlds {
        let mut chinwag = Chinwag::new(nodes, checks);
        chinwag.converge(nodes, |_| {});
        chinwag.run_for(SETTLES_FOR);
        entrants.push((role, name, Box::new(move |nanos| chinwag.run_for(nanos))));
    }
    for peer in peers {
        let mut cluster = (peer.start)(u32::try_from(nodes).expect("few"));
        // A join can take long. In foca, a node that has missed a member asks again after 30 s.
        while !cluster.is_converged() && cluster.now() < JOINS_FOR_MAX * SECOND {
            cluster.run_for(SECOND);
        }
        cluster.run_for(SETTLES_FOR);
        entrants.push((Role::Peer, peer.name, Box::new(move |nanos| cluster.run_for(nanos))));
    }
    let (rounds, node_seconds) = if is_quick { (3, 20_000) } else { (11, 200_000) };
    for _ in 0..rounds {
        for (role, name, run_for) in &mut entrants {
            let began = Instant::now();
            run_for(node_seconds * SECOND / nodes as u64);
            let speed = real(node_seconds) / began.elapsed().as_secs_f64();
            table.cell(*role, name, &format!("{nodes} nodes")).push(speed);
        }
    }
}

fn join(nodes: usize) {
    let began = Instant::now();
    let mut chinwag = Chinwag::new(nodes, false);
    let pairs = nodes as u64 * (nodes as u64 - 1);
    let converged = chinwag.converge(nodes, |world| {
        let counters = world.counters();
        println!(
            "{:>4.0} s: {:>9} of {pairs} pairs apart; {:.1} s real, {} events, {} MB sent, {} of \
                memory",
            world.now().as_secs_f64(),
            pairs - world.sights(),
            began.elapsed().as_secs_f64(),
            counters.events,
            (counters.datagram_bytes + counters.stream_bytes) / 1_000_000,
            memory("VmRSS:"),
        );
    });
    let took = began.elapsed();
    let counters = chinwag.0.counters();
    println!(
        "{nodes} nodes, one started a millisecond: all see all after {:.1} s, simulated in {:.1} \
            s with {} events",
        Duration::from_nanos(converged).as_secs_f64(),
        took.as_secs_f64(),
        counters.events
    );
    println!(
        "sent by each: {:.0} datagrams, {:.0} KB; at most {} of memory",
        per(counters.datagrams, nodes),
        per(counters.datagram_bytes + counters.stream_bytes, nodes) / 1e3,
        memory("VmHWM:")
    );
}

/// The memory that this process uses (`VmRSS:`), or has used at most (`VmHWM:`), as Linux reports
/// it.
fn memory(which: &str) -> String {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix(which));
    line.map_or_else(|| "unknown".to_owned(), |line| line.trim().to_owned())
}

fn per(sum: u64, nodes: usize) -> f64 {
    real(sum) / real(nodes as u64)
}

#[expect(clippy::cast_precision_loss, reason = "figures for people")]
fn real(count: u64) -> f64 {
    count as f64
}
