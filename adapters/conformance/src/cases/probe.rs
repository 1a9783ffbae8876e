//! The service under test, and clusters of nodes that have it.

use std::future::poll_fn;
use std::mem::DropGuard;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use chinwag::cluster::{Epoch, OnRuntime};
use chinwag::messages::{Layouts, Message};
use chinwag::server::{Handler, Methods};
use chinwag::{Builder, Client, Config, Context, Node, Service, Status, View};
use futures_lite::future::yield_now;

use crate::Host;
use crate::tools::Tally;

/// The timeout for cluster operations that take well under a second on an idle host.
pub const PATIENCE: Duration = Duration::from_secs(30);

/// A request whose reply has the same text, and the ids of the caller and the server.
#[derive(rkyv::Archive, rkyv::Serialize)]
pub struct Echo {
    /// The text to send back.
    pub text: String,
}

impl Message for Echo {
    type Reply = Echoed;
    const NAME: &'static str = "echo";
    const LAYOUTS: Layouts = Layouts::NONE;
}

/// The answer to [`Echo`].
#[derive(rkyv::Archive, rkyv::Serialize)]
pub struct Echoed {
    /// The text of the request.
    pub text: String,
    /// The id of the calling node.
    pub caller: u64,
    /// The id of the node that answered.
    pub server: u64,
}

/// A request whose handler waits until it is dropped.
#[derive(rkyv::Archive, rkyv::Serialize)]
pub struct Hang;

impl Message for Hang {
    type Reply = ();
    const NAME: &'static str = "hang";
    const LAYOUTS: Layouts = Layouts::NONE;
}

/// A request whose handler panics.
#[derive(rkyv::Archive, rkyv::Serialize)]
pub struct Panic {
    /// Whether the handler panics at its first poll instead of its second.
    pub before_waiting: bool,
}

impl Message for Panic {
    type Reply = ();
    const NAME: &'static str = "panic";
    const LAYOUTS: Layouts = Layouts::NONE;
}

/// A request whose handler calls the caller before it replies.
#[derive(rkyv::Archive, rkyv::Serialize)]
pub struct CallBack;

impl Message for CallBack {
    type Reply = String;
    const NAME: &'static str = "call back";
    const LAYOUTS: Layouts = Layouts::NONE;
}

/// The service that most cases call. Clones share their counters.
#[derive(Default, Clone)]
pub struct Probe {
    /// Handlers of [`Hang`] that have begun.
    pub begun: Arc<Tally>,
    /// Handlers of [`Hang`] that were dropped.
    pub dropped: Arc<Tally>,
}

impl Service for Probe {
    const NAME: &'static str = "probe";
    fn methods(methods: &mut Methods<Self>) {
        methods.add::<Echo>().add::<Hang>().add::<Panic>().add::<CallBack>();
    }
}

impl Handler<Echo> for Probe {
    async fn handle(&self, cx: &Context, echo: View<Echo>) -> Result<Echoed, Status> {
        let server = cx.node().map_or(0, |node| node.id().get());
        Ok(Echoed { text: echo.text.as_str().to_owned(), caller: cx.caller().id.get(), server })
    }
}

impl Handler<Hang> for Probe {
    async fn handle(&self, _: &Context, _: View<Hang>) -> Result<(), Status> {
        let _dropped = DropGuard::new(&*self.dropped, |dropped| dropped.add());
        self.begun.add();
        std::future::pending().await
    }
}

impl Handler<Panic> for Probe {
    async fn handle(&self, _: &Context, panic: View<Panic>) -> Result<(), Status> {
        if !panic.before_waiting {
            yield_now().await;
        }
        panic!("on purpose");
    }
}

impl Handler<CallBack> for Probe {
    async fn handle(&self, cx: &Context, _: View<CallBack>) -> Result<String, Status> {
        let caller: Client<Probe> = cx.client(cx.caller().id);
        let echoed = caller.call(&Echo { text: "back".into() }).await?;
        Ok(format!("{} from {}", echoed.text, echoed.server))
    }
}

/// Returns a builder for a node on `host`, with the host's secret if it has one.
pub fn builder(host: &dyn Host, id: u64) -> Builder<OnRuntime> {
    builder_at(host, id, host.addr())
}

/// [`builder`], for a node that listens at `addr`.
pub fn builder_at(host: &dyn Host, id: u64, addr: SocketAddr) -> Builder<OnRuntime> {
    let builder = Node::builder(id, addr);
    match host.secret() {
        Some(secret) => builder.secret(secret),
        None => builder.insecure(),
    }
}

/// Returns the `local` preset for a test that awaits no death. It forgives the pauses of a busy
/// host, but still finds a silent member dead within [`PATIENCE`].
pub fn patient() -> Config {
    Config { pause_forgiven: PATIENCE * 2 / 3, suspicion_max_mult: 1, ..Config::local() }
}

/// Starts a node of the cluster `test` without services.
pub async fn start(host: &dyn Host, id: u64, seeds: &[&Node]) -> Node {
    start_with(host, id, seeds, Config::local()).await
}

/// Starts a node like [`start`], with `config`.
pub async fn start_with(host: &dyn Host, id: u64, seeds: &[&Node], config: Config) -> Node {
    let seeds = seeds.iter().map(|node| node.advertised_addr().to_string());
    let node = builder(host, id).cluster("test").config(config).seeds(seeds);
    let node = node.start_on(host.runtime()).await.expect("starts");
    outlives_its_millisecond(host, &node).await;
    node
}

/// Waits until a restart would get a later epoch than `node` has. Epochs count milliseconds, and a
/// case can finish within one (`docs/protocol.md` §1.2).
pub async fn outlives_its_millisecond(host: &dyn Host, node: &Node) {
    let runtime = host.runtime();
    let mut timer = runtime.timer();
    while Epoch::at(runtime.now().wall) <= node.epoch() {
        timer.reset(runtime.now().mono + Duration::from_millis(1));
        poll_fn(|cx| timer.poll_expired(cx)).await;
    }
}

/// Waits until `node` sees exactly `others` other members.
pub async fn sees(node: &Node, others: usize) {
    let seen = node.wait_for(|view| view.members().len() == others, PATIENCE).await;
    seen.unwrap_or_else(|error| {
        panic!("{node:?} sees {others}: {error}, but {:?}", node.members())
    });
}

/// Starts nodes 1 to `count`, each with a [`Probe`], and waits until all see each other.
pub async fn cluster(host: &dyn Host, count: u64) -> Vec<(Node, Probe)> {
    cluster_with(host, count, Config::local()).await
}

/// Starts a cluster like [`cluster`], with `config`.
pub async fn cluster_with(host: &dyn Host, count: u64, config: Config) -> Vec<(Node, Probe)> {
    let mut nodes: Vec<(Node, Probe)> = Vec::new();
    for id in 1..=count {
        let seeds: Vec<&Node> = nodes.first().map(|(node, _)| node).into_iter().collect();
        let node = start_with(host, id, &seeds, config.clone()).await;
        let probe = Probe::default();
        node.add_service(probe.clone()).expect("added");
        nodes.push((node, probe));
    }
    for (node, _) in &nodes {
        sees(node, nodes.len() - 1).await;
    }
    nodes
}

/// Calls [`Echo`], and returns the ids of the caller and the server.
///
/// # Errors
/// Returns the status of a failed call.
pub async fn echo(from: &Node, to: u64) -> Result<(u64, u64), Status> {
    let client = from.client::<Probe>(to).timeout(PATIENCE);
    let echoed = client.call(&Echo { text: "hello".into() }).await?;
    assert_eq!(echoed.text, "hello");
    Ok((echoed.caller.to_native(), echoed.server.to_native()))
}
