//! `cargo bench -p chinwag-benches --bench share`: the registry and the topics among 100 simulated
//! nodes. Then deliveries on sockets beside one-way messages, and the growth of time and memory. A
//! few minutes. `-- --quick` for smaller clusters and one round; `-- --json FILE` for every value.

pub mod child;
mod simulated;
mod sockets;

use std::error::Error;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use clap::Parser;

use crate::args::Common;
use crate::table::{Better, Role, Table};

/// An error that ends the bench.
pub type Failure = Box<dyn Error + Send + Sync>;

/// The time over which idle traffic is counted.
pub const IDLE_TIME: Duration = Duration::from_mins(1);

#[derive(Parser)]
#[command(about = "The registry and the topics")]
struct Args {
    #[command(flatten)]
    common: Common,
}

/// The figures of one cluster in virtual time.
#[derive(Clone, Default)]
pub struct Figures {
    /// Milliseconds until all nodes have a changed entry, for each round.
    pub changed: Vec<f64>,
    /// Milliseconds until all nodes have dropped a killed member's entry, for each round.
    pub killed: Vec<f64>,
    /// Bytes that each idle node sends in a second. The voters come first.
    pub idle: Vec<f64>,
}

/// Another project that shares an entry of each node.
pub struct Peer {
    /// Its name in tables.
    pub name: &'static str,
    /// Measures a cluster, given the numbers of nodes and of rounds.
    pub run: fn(u32, u32) -> Figures,
}

/// Runs the bench as the command line says. The program `child` must call [`child::main`].
///
/// # Errors
/// A node does not start, or the child fails.
pub fn main(peers: &[Peer], child: &Path) -> Result<(), Failure> {
    let Args { common } = Args::parse();
    let (nodes, rounds, time, scale) = match common {
        Common { test: true, .. } => (5, 1, Duration::from_millis(20), 100),
        Common { quick: true, .. } => (20, 1, Duration::from_millis(300), 10),
        _ => (100, 5, Duration::from_secs(1), 1),
    };
    let mut tables = clusters(peers, nodes, rounds);
    tables.push(sockets::run(rounds, time)?);
    tables.extend(growth(child, rounds, scale)?);
    common.report(tables);
    Ok(())
}

fn clusters(peers: &[Peer], nodes: u32, rounds: u32) -> Vec<Table> {
    let title = format!("An entry among {nodes} nodes, until all of them know");
    let mut news = Table::new("share-news", &title, "ms of virtual time", Better::Lower).about(
        "Each node has one entry. chinwag runs in its simulator, with latencies of 250 to 500 µs. \
         chitchat gossips once a second, without latency, and is sampled every 20 ms.",
    );
    let title = format!("An idle second of {nodes} nodes that share state");
    let mut idle = Table::new("share-idle", &title, "bytes sent a second", Better::Lower).about(
        "Each chinwag node has an entry and a subscription, and competes for one leader's lease. \
         chitchat has the entry alone, and its figure is the mean. Nothing is encrypted, and the \
         headers of IP, UDP and TCP are not counted.",
    );
    let mut add = |role, name, figures: Figures| {
        news.add(role, name, "changed", figures.changed);
        news.add(role, name, "its member is killed", figures.killed);
        idle.add(role, name, "median node", figures.idle.clone());
        if role == Role::Main {
            idle.add(role, name, "median voter", figures.idle[..simulated::VOTERS.len()].to_vec());
        }
    };
    add(Role::Main, "chinwag", simulated::run(nodes, rounds));
    for peer in peers {
        add(Role::Peer, peer.name, (peer.run)(nodes, rounds));
    }
    vec![news, idle]
}

/// Runs the program `child` for each size, divided by `scale`.
fn growth(child: &Path, rounds: u32, scale: u32) -> Result<[Table; 2], Failure> {
    let about = "Two simulated nodes. One sets the entries, and the other watches them. Or one \
                 subscribes to the topics, one after another, and the other publishes to each.";
    let table = |id, title, unit| Table::new(id, title, unit, Better::Lower).about(about);
    let mut time = table("share-time", "Time for each entry or topic", "µs, both nodes");
    let mut heap = table("share-heap", "Memory of each entry or topic", "bytes, both nodes");
    for (kind, count) in
        [("topics", 1_000), ("topics", 10_000), ("entries", 10_000), ("entries", 100_000)]
    {
        let count = count / scale;
        for _ in 0..rounds {
            let output = Command::new(child).args([kind, &count.to_string()]).output()?;
            let text = String::from_utf8(output.stdout)?;
            let failure = || String::from_utf8_lossy(&output.stderr).into_owned();
            let (micros, bytes) = text.trim().split_once(' ').ok_or_else(failure)?;
            let group = format!("{count} {kind}");
            time.cell(Role::Main, "chinwag", &group).push(micros.parse()?);
            heap.cell(Role::Main, "chinwag", &group).push(bytes.parse()?);
        }
    }
    Ok([time, heap])
}
