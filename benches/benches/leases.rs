//! `cargo bench -p chinwag-benches --bench leases`: how soon the slots of a node that leaves, is
//! killed or loses its host have new holders, in the simulator. Then the rate of commits on
//! loopback, beside the store's own puts. `-- --json FILE` for every value.

#[path = "leases/commits.rs"]
mod commits;

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chinwag::{Node, NodeRuntime};
use chinwag_benches::args::Common;
use chinwag_benches::table::{Better, Role, Table, median};
use chinwag_leases::limits::TERM_DEFAULT;
use chinwag_leases::{BoxError, Leases, Slots};
use chinwag_sim::{World, check, millis, secs};
use clap::Parser;

const NODES: u32 = 5;
const SLOTS: u32 = 64;
const ENDS: [&str; 3] = ["a leave", "a kill", "a lost host"];

const ABOUT: &str = "Five simulated nodes with the default settings share 64 slots, and three of \
    them vote. The seed picks a node and a moment. The time runs until the others hold all slots. \
    A leaver hands over 1 KiB with each slot. Each cell has 20 seeds.";

#[derive(Parser)]
#[command(about = "How soon slots have new holders, and how fast they commit")]
struct Args {
    /// Runs only this measurement
    #[arg(long)]
    only: Option<Part>,
    #[command(flatten)]
    common: Common,
}

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Part {
    /// The time until slots have new holders
    Failover,
    /// The rate of commits
    Commits,
}

fn main() -> Result<(), BoxError> {
    let Args { only, common } = Args::parse();
    let is_quick = common.quick || common.test;

    let mut tables = Vec::new();
    if only != Some(Part::Commits) {
        tables.push(failovers(if is_quick { 1 } else { 20 }));
    }
    if only != Some(Part::Failover) {
        let (rounds, time) = if is_quick { (1, millis(200)) } else { (5, secs(1)) };
        tables.push(commits::run(rounds, time)?);
    }
    common.report(tables);
    Ok(())
}

fn failovers(seeds: u64) -> Table {
    let title = "Until all slots have new holders";
    let mut table = Table::new("leases-failover", title, "ms", Better::Lower).about(ABOUT);
    let rows = [("chinwag", TERM_DEFAULT), ("chinwag, term 500 ms", millis(500))];
    for ((row, term), end) in rows.into_iter().flat_map(|row| ENDS.map(|end| (row, end))) {
        // Times are keyed by seed, because some seeds run twice.
        let times = Arc::new(Mutex::new(BTreeMap::new()));
        check(0..seeds, |world| {
            let times = times.clone();
            async move {
                let time = failover(&world, term, end).await.as_secs_f64() * 1e3;
                times.lock().expect("no panic").insert(world.seed(), time);
            }
        });
        let times: Vec<f64> = times.lock().expect("no panic").values().copied().collect();
        let slowest = times.iter().copied().reduce(f64::max);
        for (name, time) in [("p50", median(times)), ("slowest", slowest)] {
            let role = if term == TERM_DEFAULT { Role::Main } else { Role::Chinwag };
            table.add(role, row, &format!("{end}, {name}"), Vec::from_iter(time));
        }
    }
    table
}

async fn boot(node: Node, term: Duration) -> Result<Slots, Box<dyn Error>> {
    let leases = node.add_extension(Leases::voters([1, 2, 3]).term(term)).await?;
    let slots = leases.spread("slots", SLOTS)?;
    let own = slots.clone();
    node.spawn(async move {
        while let Some(lease) = own.next().await {
            NodeRuntime::current().spawn(async move {
                lease.ending().await;
                _ = lease.hand_over(&vec![0_u8; 1_024]).await;
            });
        }
    });
    Ok(slots)
}

async fn failover(world: &World, term: Duration, end: &str) -> Duration {
    world.cluster_of(NODES as usize, move |node| boot(node, term)).await;
    world.run_for(secs(10) + millis(world.choose(1_000).into())).await;
    let gone = world.choose(NODES);
    let held = |host| world.node(host)?.stats().extension("chinwag_leases_held");
    let is_done =
        || (0..NODES).filter(|it| *it != gone).filter_map(held).sum::<u64>() == u64::from(SLOTS);
    assert!(!is_done(), "the node holds slots");
    let (began, fault) = (world.now(), world.now_goes_wrong());
    match end {
        "a leave" => fault.leave(gone),
        "a kill" => fault.kill(gone),
        _ => fault.power_off(gone),
    }
    while !is_done() {
        // The result is at most 1 % too long.
        world.run_for(((world.now() - began) / 100).max(Duration::from_micros(100))).await;
    }
    world.now() - began
}
