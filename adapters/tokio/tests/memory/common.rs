//! The counting allocator, nodes, and the service that they have.

use std::future::Future;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use chinwag_conformance::probe::PATIENCE;
use chinwag_conformance::tools::Tally;
use chinwag_tokio::chinwag::Node;
use chinwag_tokio::protocol::rpc;
use chinwag_tokio::{
    Bytes, Config, Context, Handler, Incoming, Message, Method, Methods, Never, Outgoing, Raw,
    Runtime, Service, Status, StreamHandler, Streaming, Tokio, View,
};
use peak_alloc::PeakAlloc;

#[global_allocator]
pub(crate) static ALLOCATED: PeakAlloc = PeakAlloc;

pub(crate) const KIB: usize = 1 << 10;
pub(crate) const MIB: usize = 1 << 20;

/// Keeps every other test from running, and so from allocating.
pub(crate) fn turn() -> MutexGuard<'static, ()> {
    static TURN: Mutex<()> = Mutex::new(());
    TURN.lock().unwrap_or_else(PoisonError::into_inner)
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
        .config(Config::local())
        .seeds(seeds);
    let node = node.rpc(rpc::Config::default()).start_on(runtime()).await.expect("starts");
    let flow = Flow::default();
    node.add_service(flow.clone()).expect("added");
    (node, flow)
}

/// Counts the bytes that come in chunks.
#[derive(rkyv::Archive, rkyv::Serialize)]
pub(crate) struct Drain;

impl Message for Drain {
    type Reply = u64;
    const NAME: &'static str = "drain";
}

impl Streaming for Drain {
    type In = Raw;
    type Out = Never;
    const CHUNK_LEN_MAX: u32 = 256 << 10;
}

/// Sends chunks of 64 KiB for ever. Its request is raw, so that a peer written by hand can make it.
pub(crate) struct Pour;

impl Method for Pour {
    type Request = Raw;
    type Reply = Raw;
    const NAME: &'static str = "pour";
}

impl Streaming for Pour {
    type In = Never;
    type Out = Raw;
}

pub(crate) const CHUNK_LEN: usize = 64 * KIB;

/// Keeps its request, and never answers.
pub(crate) struct Hold;

impl Method for Hold {
    type Request = Raw;
    type Reply = Raw;
    const NAME: &'static str = "hold";
}

/// Drops its request, and never answers.
#[derive(rkyv::Archive, rkyv::Serialize)]
pub(crate) struct Ponder(pub(crate) String);

impl Message for Ponder {
    type Reply = ();
    const NAME: &'static str = "ponder";
}

/// Keeps its stream, and takes no chunk of it.
pub(crate) struct Stall;

impl Method for Stall {
    type Request = Raw;
    type Reply = Raw;
    const NAME: &'static str = "stall";
}

impl Streaming for Stall {
    type In = Raw;
    type Out = Never;
}

/// The service: its clones are one.
#[derive(Clone, Default)]
pub(crate) struct Flow {
    /// Chunks that were sent.
    pub(crate) sent: Arc<Tally>,
    /// Handlers that keep what they got.
    pub(crate) held: Arc<Tally>,
}

impl Service for Flow {
    const NAME: &'static str = "flow";
    fn methods(methods: &mut Methods<Self>) {
        methods.add_stream::<Drain>().add_stream::<Pour>();
        methods.add::<Hold>().add::<Ponder>().add_stream::<Stall>();
    }
}

impl Handler<Hold> for Flow {
    async fn handle(&self, _: &Context, _held: Bytes) -> Result<Raw, Status> {
        self.held.add();
        std::future::pending().await
    }
}

impl Handler<Ponder> for Flow {
    async fn handle(&self, _: &Context, request: View<Ponder>) -> Result<(), Status> {
        drop(request);
        self.held.add();
        std::future::pending().await
    }
}

impl StreamHandler<Stall> for Flow {
    async fn handle(
        &self,
        _: &Context,
        _: Bytes,
        _untaken: Incoming<Raw>,
        _: Outgoing<Never>,
    ) -> Result<Raw, Status> {
        self.held.add();
        std::future::pending().await
    }
}

impl StreamHandler<Drain> for Flow {
    async fn handle(
        &self,
        _: &Context,
        _: View<Drain>,
        mut incoming: Incoming<Raw>,
        _: Outgoing<Never>,
    ) -> Result<u64, Status> {
        let mut len = 0;
        while let Some(chunk) = incoming.next().await {
            len += chunk?.len() as u64;
        }
        Ok(len)
    }
}

impl StreamHandler<Pour> for Flow {
    async fn handle(
        &self,
        _: &Context,
        _: Bytes,
        _: Incoming<Never>,
        mut outgoing: Outgoing<Raw>,
    ) -> Result<Raw, Status> {
        loop {
            outgoing.send(&vec![7; CHUNK_LEN].into()).await?;
            self.sent.add();
        }
    }
}
