//! The counting allocator, nodes, and the service that they have.

use std::future::Future;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use chinwag_conformance::Watchdog;
use chinwag_conformance::probe::{PATIENCE, patient};
use chinwag_conformance::tools::Tally;
use chinwag_tokio::chinwag::Node;
use chinwag_tokio::protocol::rpc;
use chinwag_tokio::{
    Bytes, Incoming, Outgoing, Raw, Runtime, Status, Tokio, View, message, service,
};
use peak_alloc::PeakAlloc;

#[global_allocator]
pub(crate) static ALLOCATED: PeakAlloc = PeakAlloc;

pub(crate) const KIB: usize = 1 << 10;
pub(crate) const MIB: usize = 1 << 20;

/// Keeps every other test from running, and so from allocating.
pub(crate) fn turn() -> (MutexGuard<'static, ()>, Watchdog) {
    static TURN: Mutex<()> = Mutex::new(());
    (TURN.lock().unwrap_or_else(PoisonError::into_inner), Watchdog::start())
}

/// Runs `story` on two threads, and no other story meanwhile.
pub(crate) fn alone(story: impl Future<Output = ()>) {
    let _turn = turn();
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    runtime.expect("a runtime").block_on(async {
        tokio::time::timeout(10 * PATIENCE, story).await.expect("the story ends");
    });
}

pub(crate) fn runtime() -> Arc<dyn Runtime> {
    Arc::new(Tokio::new(tokio::runtime::Handle::current()))
}

/// A node of the cluster `test` with a [`Flow`].
pub(crate) async fn start(id: u64, seeds: &[&Node]) -> (Node, Flow) {
    let seeds = seeds.iter().map(|node| node.advertised_addr().to_string());
    let node = Node::builder(id, ([127, 0, 0, 1], 0).into())
        .cluster("test")
        .config(patient())
        .seeds(seeds);
    let node = node.rpc(rpc::Config::default()).start_on(runtime()).await.expect("starts");
    let flow = Flow::default();
    node.add_service(flow.clone()).expect("added");
    (node, flow)
}

/// Counts the bytes that come in chunks.
#[message(name = "drain", reply = u64, incoming = Raw, chunk_len_max = 256 << 10)]
pub(crate) struct Drain;

pub(crate) const CHUNK_LEN: usize = 64 * KIB;

/// Drops its request, and never answers.
#[message(name = "ponder")]
pub(crate) struct Ponder(pub(crate) String);

/// The test service. Its clones share their counters.
#[derive(Clone, Default)]
pub(crate) struct Flow {
    /// Chunks that were sent.
    pub(crate) sent: Arc<Tally>,
    /// The number of handlers that keep their request or stream.
    pub(crate) held: Arc<Tally>,
}

#[service(name = "flow")]
impl Flow {
    /// Keeps its request, and never answers.
    #[method(name = "hold", marker = Hold)]
    pub(crate) async fn hold(&self, _held: Bytes) -> Raw {
        self.held.add();
        std::future::pending().await
    }

    /// Drops its request, and never answers.
    #[method(name = "discard", marker = Discard)]
    pub(crate) async fn discard(&self, request: Bytes) {
        drop(request);
        self.held.add();
        std::future::pending::<()>().await;
    }

    async fn ponder(&self, request: View<Ponder>) {
        drop(request);
        self.held.add();
        std::future::pending::<()>().await;
    }

    /// Keeps its stream, and takes no chunk of it.
    #[method(name = "stall", marker = Stall)]
    pub(crate) async fn stall(&self, _: Bytes, _untaken: Incoming<Raw>) -> Raw {
        self.held.add();
        std::future::pending().await
    }

    async fn drain(&self, _: View<Drain>, mut incoming: Incoming<Raw>) -> Result<u64, Status> {
        let mut len = 0;
        while let Some(chunk) = incoming.next().await {
            len += chunk?.len() as u64;
        }
        Ok(len)
    }

    /// Sends chunks of 64 KiB for ever. Its request is raw, for the hand-written peer.
    #[method(name = "pour", marker = Pour)]
    pub(crate) async fn pour(&self, _: Bytes, mut outgoing: Outgoing<Raw>) -> Result<Raw, Status> {
        loop {
            outgoing.send(&vec![7; CHUNK_LEN].into()).await?;
            self.sent.add();
        }
    }
}
