//! chitchat's nodes on one thread with virtual time, over its own transport without sockets.

use std::net::SocketAddr;
use std::time::Duration;

use chinwag_benches::share::{Figures, IDLE_TIME, Peer};
use chitchat::transport::ChannelTransport;
use chitchat::{
    Chitchat, ChitchatConfig, ChitchatHandle, ChitchatId, FailureDetectorConfig, ProtocolVersion,
    spawn_chitchat,
};
use tokio::time::{Instant, sleep};

/// The row of the bench `share`.
pub const PEERS: &[Peer] = &[Peer { name: "chitchat, compressing", run }];

fn run(nodes: u32, rounds: u32) -> Figures {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_time().start_paused(true).build().expect("it needs no sockets");
    runtime.block_on(measure(nodes, rounds))
}

async fn measure(count: u32, rounds: u32) -> Figures {
    let (network, mut nodes) = (ChannelTransport::default(), Vec::new());
    for node in 0..count {
        let entries = vec![("state".into(), "first".into())];
        nodes.push(spawn_chitchat(config(node), entries, &network).await.expect("a free address"));
        // The nodes' rounds are spread over a second.
        sleep(Duration::from_secs(1) / count).await;
    }
    until_all(&nodes, |node| node.live_nodes().count() == count as usize).await;
    sleep(Duration::from_secs(90)).await;

    let before = network.statistics().num_bytes_total;
    sleep(IDLE_TIME).await;
    let sent = (network.statistics().num_bytes_total - before) as f64;
    let idle = vec![sent / IDLE_TIME.as_secs_f64() / f64::from(count)];
    let mut figures = Figures { idle, ..Figures::default() };

    for writer in &nodes[..rounds as usize] {
        writer.with_chitchat(|node| node.self_node_state().set("state", "changed")).await;
        let has_it = |node: &Chitchat| {
            node.node_state(writer.chitchat_id()).and_then(|it| it.get("state")) == Some("changed")
        };
        figures.changed.push(until_all(&nodes, has_it).await);
    }
    for _ in 0..rounds {
        let victim = nodes.pop().expect("there are more nodes than rounds");
        victim.abort();
        let lacks_it = |node: &Chitchat| node.live_nodes().all(|id| id != victim.chitchat_id());
        figures.killed.push(until_all(&nodes, lacks_it).await);
    }
    figures
}

/// Returns the milliseconds until `holds` is true of all nodes.
async fn until_all(nodes: &[ChitchatHandle], holds: impl Fn(&Chitchat) -> bool) -> f64 {
    let began = Instant::now();
    for node in nodes {
        while !node.with_chitchat(|node| holds(node)).await {
            assert!(began.elapsed() < Duration::from_mins(10), "chitchat converges");
            sleep(Duration::from_millis(20)).await;
        }
    }
    began.elapsed().as_secs_f64() * 1e3
}

fn config(node: u32) -> ChitchatConfig {
    let addr = |node: u32| SocketAddr::from(((0x0a00_0001 + node).to_be_bytes(), 7000));
    ChitchatConfig {
        chitchat_id: ChitchatId::new(format!("node-{node:05}"), 1, addr(node)),
        cluster_id: "bench".into(),
        gossip_interval: Duration::from_secs(1),
        listen_addr: addr(node),
        seed_nodes: (0..3).filter(|seed| *seed != node).map(|it| addr(it).to_string()).collect(),
        failure_detector_config: FailureDetectorConfig::default(),
        marked_for_deletion_grace_period: Duration::from_hours(1),
        catchup_callback: None,
        extra_liveness_predicate: None,
        protocol_version: ProtocolVersion::V1,
    }
}
