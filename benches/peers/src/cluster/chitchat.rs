//! A cluster of chitchat's nodes. Its state machine cannot be used without its tasks, so they run
//! on one thread with virtual time. Its in-memory transport has no latency. It encodes and decodes
//! each message, and compares the result with the original.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use chinwag_benches::cluster::{Death, Ending, START_EVERY, Sent, Virtual};
use chitchat::transport::{ChannelTransport, Transport, TransportExt};
use chitchat::{
    ChitchatConfig, ChitchatHandle, ChitchatId, FailureDetectorConfig, NodeState, ProtocolVersion,
    spawn_chitchat,
};
use tokio::runtime::Runtime;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::{addr, nanos, node_at, seeds};

/// A cluster of chitchat's nodes, which gossip once a second, as often as the other projects probe.
pub struct Chitchat {
    runtime: Runtime,
    network: ChannelTransport,
    started: Arc<Mutex<Vec<ChitchatHandle>>>,
    nodes: u32,
    begun: Instant,
    /// The percentage of datagrams that are lost.
    loss: u32,
    ended: BTreeSet<u32>,
    /// The deaths declared by all nodes. Recording starts at the first `take_deaths`.
    deaths: Option<Arc<Mutex<Vec<Death>>>>,
}

impl Chitchat {
    /// Creates a cluster whose nodes start one after another. `is_compressed` enables compressed
    /// digests.
    pub fn new(nodes: u32, is_compressed: bool) -> Self {
        Self::with_loss(nodes, is_compressed, 0)
    }

    /// Like [`Self::new`], but loses `loss` percent of datagrams. The losses differ between runs.
    pub fn with_loss(nodes: u32, is_compressed: bool, loss: u32) -> Self {
        let version = if is_compressed { ProtocolVersion::V1 } else { ProtocolVersion::V0 };
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
        let runtime = runtime.expect("a runtime without sockets");
        let (network, started) = (ChannelTransport::default(), Arc::new(Mutex::new(Vec::new())));
        let begun = runtime.block_on(async { Instant::now() });
        let transport: Box<dyn Transport> = match loss {
            0 => Box::new(network.clone()),
            _ => network.clone().drop_message(f64::from(loss) / 100.0),
        };
        runtime.spawn(start(nodes, version, transport, started.clone()));
        let (ended, deaths) = (BTreeSet::new(), None);
        Self { runtime, network, started, nodes, begun, loss, ended, deaths }
    }
}

async fn start(
    nodes: u32,
    version: ProtocolVersion,
    network: Box<dyn Transport>,
    started: Arc<Mutex<Vec<ChitchatHandle>>>,
) {
    for node in 0..nodes {
        let handle = spawn_chitchat(config(node, version), Vec::new(), &*network).await;
        locked(&started).push(handle.expect("an address that nobody has"));
        sleep(Duration::from_nanos(START_EVERY)).await;
    }
}

fn config(node: u32, version: ProtocolVersion) -> ChitchatConfig {
    ChitchatConfig {
        chitchat_id: ChitchatId::new(format!("node-{node:05}"), 1, addr(node)),
        cluster_id: "bench".into(),
        gossip_interval: Duration::from_secs(1),
        listen_addr: addr(node),
        seed_nodes: seeds(node).iter().map(ToString::to_string).collect(),
        failure_detector_config: FailureDetectorConfig::default(),
        marked_for_deletion_grace_period: Duration::from_hours(1),
        catchup_callback: None,
        extra_liveness_predicate: None,
        protocol_version: version,
    }
}

impl Virtual for Chitchat {
    fn run_for(&mut self, span: u64) {
        // The sleep must be created inside the runtime, which owns the virtual clock.
        self.runtime.block_on(async { sleep(Duration::from_nanos(span)).await });
    }

    fn now(&self) -> u64 {
        self.runtime.block_on(async { nanos(self.begun.elapsed()) })
    }

    fn is_converged(&self) -> bool {
        let living = self.nodes as usize - self.ended.len();
        let started = locked(&self.started);
        let left = (0..).zip(&*started).filter(|(node, _)| !self.ended.contains(node));
        self.runtime.block_on(async {
            for (_, handle) in left {
                if handle.with_chitchat(|chitchat| chitchat.live_nodes().count()).await != living {
                    return false;
                }
            }
            started.len() == self.nodes as usize
        })
    }

    fn sent(&self) -> Sent {
        let sent = self.network.statistics();
        // The transport counts only delivered datagrams, so scale up by the loss.
        let all = |arrived: u64| arrived * 100 / u64::from(100 - self.loss);
        Sent {
            datagrams: all(sent.num_messages_total),
            datagram_bytes: all(sent.num_bytes_total),
            stream_bytes: 0,
        }
    }

    /// chitchat uses only datagrams, so both endings look the same to the other nodes.
    fn end(&mut self, node: u32, _: Ending) -> usize {
        locked(&self.started)[node as usize].abort();
        self.ended.insert(node);
        self.nodes as usize - self.ended.len()
    }

    fn take_deaths(&mut self) -> Vec<Death> {
        if let Some(deaths) = &self.deaths {
            return std::mem::take(&mut *locked(deaths));
        }
        let deaths = Arc::default();
        for (node, handle) in (0..).zip(&*locked(&self.started)) {
            let live = self.runtime.block_on(handle.with_chitchat(|it| it.live_nodes_watcher()));
            self.runtime.spawn(record(node, live, self.begun, Arc::clone(&deaths)));
        }
        self.deaths = Some(deaths);
        Vec::new()
    }
}

/// Records a death for each node that disappears from the live nodes of `observer`.
async fn record(
    observer: u32,
    mut live: watch::Receiver<BTreeMap<ChitchatId, NodeState>>,
    begun: Instant,
    deaths: Arc<Mutex<Vec<Death>>>,
) {
    let nodes = |live: &BTreeMap<ChitchatId, NodeState>| -> BTreeSet<u32> {
        live.keys().map(|id| node_at(id.gossip_advertise_addr)).collect()
    };
    let mut known = nodes(&live.borrow_and_update());
    while live.changed().await.is_ok() {
        let left = nodes(&live.borrow_and_update());
        let at = nanos(begun.elapsed());
        let gone = known.difference(&left).map(|&subject| Death { at, observer, subject });
        locked(&deaths).extend(gone);
        known = left;
    }
}

fn locked<T>(shared: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}
