//! A simulated cluster whose nodes run the registry, the topics and the leases.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use chinwag::Node;
use chinwag_leases::Leases;
use chinwag_share::{Change, Registry, RegistryExtension, TopicsExtension};
use chinwag_sim::{World, check, millis, secs};

use super::{Failure, Figures, IDLE_TIME};

pub(crate) const VOTERS: [u64; 3] = [1, 2, 3];

/// The times at which changes reached the nodes' watches since the last reading.
type Arrivals = Arc<Mutex<Vec<Duration>>>;

pub(crate) fn run(nodes: u32, rounds: u32) -> Figures {
    let figures = Arc::new(Mutex::new(Figures::default()));
    let found = figures.clone();
    check(1..2, move |world| {
        let found = found.clone();
        async move {
            let figures = measure(world, nodes, rounds).await;
            *found.lock().expect("nobody has panicked") = figures;
        }
    });
    figures.lock().expect("nobody has panicked").clone()
}

async fn measure(world: World, count: u32, rounds: u32) -> Figures {
    let arrivals = Arrivals::default();
    let (clock, noted) = (world.clone(), arrivals.clone());
    let boot = move |node| boot(node, clock.clone(), noted.clone());
    let (nodes, handles) = world.cluster_of(count as usize, boot).await;
    let handles = |host| handles.get(host).expect("it runs");
    world.run_for(secs(90)).await;
    let leaders = (0..count).filter(|host| (handles(*host).1)()).count();
    assert_eq!(leaders, 1, "one node leads");

    let before: Vec<_> = nodes.iter().map(bytes_sent).collect();
    world.run_for(IDLE_TIME).await;
    let rate = |(node, (bytes, dialed)): (&Node, (u64, u64))| {
        let (bytes_now, dialed_now) = bytes_sent(node);
        assert_eq!(dialed, dialed_now, "no connection has been replaced");
        (bytes_now - bytes) as f64 / IDLE_TIME.as_secs_f64()
    };
    let mut figures =
        Figures { idle: nodes.iter().zip(before).map(rate).collect(), ..Figures::default() };

    let until_all_know = async |all: u32| {
        let began = world.now();
        arrivals.lock().expect("nobody has panicked").clear();
        // A node accepts only a few deaths by refused connections in 10 s, so wait longer
        // (`docs/protocol.md` §4.15.6).
        world.run_for(secs(11) + millis(world.choose(1_000).into())).await;
        let arrivals = arrivals.lock().expect("nobody has panicked");
        assert_eq!(arrivals.len(), all as usize, "every node has seen it once");
        (*arrivals.iter().max().expect("there are nodes") - began).as_secs_f64() * 1e3
    };
    for round in 0..rounds {
        handles(round).0.set("state", "changed").expect("it fits");
        figures.changed.push(until_all_know(count).await);
    }
    for round in 1..=rounds {
        world.now_goes_wrong().kill(count - round);
        figures.killed.push(until_all_know(count - round).await);
    }
    figures
}

/// Returns whether the node leads.
type IsLeader = Arc<dyn Fn() -> bool + Send + Sync>;

async fn boot(
    node: Node,
    world: World,
    arrivals: Arrivals,
) -> Result<(Registry, IsLeader), Failure> {
    let registry = node.add_extension(RegistryExtension::new()).await?;
    registry.set("state", "first")?;
    let topics = node.add_extension(TopicsExtension::new()).await?;
    let subscription = topics.subscribe::<u64>("news").await?;
    let leader = node.add_extension(Leases::voters(VOTERS)).await?.spread("main", 1)?;
    let mut changes = registry.watch("");
    node.spawn(async move {
        let _subscription = subscription;
        while let Some(change) = changes.next().await {
            if matches!(change, Change::Set(_) | Change::Removed { .. }) {
                arrivals.lock().expect("nobody has panicked").push(world.now());
            }
        }
    });
    Ok((registry, Arc::new(move || leader.check("").is_ok())))
}

/// Returns the bytes of a node's datagrams and open connections, and the number of its connections
/// so far.
fn bytes_sent(node: &Node) -> (u64, u64) {
    let stats = node.stats();
    let streams: u64 = node.connections().iter().map(|connection| connection.bytes_out).sum();
    (stats.membership.datagram_bytes_out + streams, stats.dialed + stats.accepted)
}
