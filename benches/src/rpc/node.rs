//! [`Typed`] and [`TypedVec`]: chinwag's own calls between nodes, on any runtime.
//!
//! Between two nodes there is one connection, so four connections are four servers that one node
//! calls.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chinwag::cluster::OnRuntime;
use chinwag::messages::{Layouts, Message, Method};
use chinwag::server::{Handler, Methods};
use chinwag::{
    Builder, Client, Config, Context, Node, NodeId, Raw, Runtime, Secret, Service, Status, View,
};

use super::contender::{Caller, Setup};
use super::floor::Echoed;
use super::mesh;

/// The node that calls; servers have the next ids.
const CLIENT: u64 = 1;

/// Every call has a deadline, as in a real program, so that its cost is measured. It is long enough
/// never to expire on a busy host.
const CALL_TIMEOUT: Duration = Duration::from_mins(10);

pub(super) const JOIN_TIMEOUT: Duration = Duration::from_secs(30);

/// A node, and the servers it sees.
pub(super) struct Nodes {
    pub(super) client: Node,
    pub(super) servers: Vec<Node>,
}

impl Nodes {
    async fn start(runtime: &Arc<dyn Runtime>, connections: usize) -> Self {
        Self::start_with(runtime, connections, None).await
    }

    pub(super) async fn start_with(
        runtime: &Arc<dyn Runtime>,
        connections: usize,
        secret: Option<&Secret>,
    ) -> Self {
        let client = start(runtime, CLIENT, &[], secret).await;
        let seed = [client.advertised_addr().to_string()];
        let mut servers = Vec::new();
        for id in (CLIENT + 1..).take(connections) {
            let server = start(runtime, id, &seed, secret).await;
            server.add_service(Echo).expect("the first");
            servers.push(server);
        }
        let seen = client.wait_for(|view| view.members().len() == connections, JOIN_TIMEOUT).await;
        seen.expect("they join within moments");
        Self { client, servers }
    }

    fn typed(&self, connection: usize, size: usize) -> TypedCaller<Msg> {
        let message = Arc::new(Msg::new(size));
        let is_answer = |answer: &View<Msg>, message: &Msg| {
            answer.id == message.id && answer.body.len() == message.body.len()
        };
        TypedCaller {
            client: self.client.client(self.servers[connection].id()),
            message,
            is_answer,
        }
    }
}

async fn start(
    runtime: &Arc<dyn Runtime>,
    id: u64,
    seeds: &[String],
    secret: Option<&Secret>,
) -> Node {
    let builder = match secret {
        Some(secret) => builder(id).secret(secret.clone()),
        None => builder(id),
    };
    builder.seeds(seeds).start_on(runtime.clone()).await.expect("free ports")
}

pub(super) fn builder(id: u64) -> Builder<OnRuntime> {
    // The benchmark's load must not get a slow node declared dead.
    let config = Config { pause_forgiven: Duration::from_hours(1), ..Config::lan() };
    let builder = Node::builder(id, (Ipv4Addr::LOCALHOST, 0).into());
    builder.cluster("bench").config(config).call_timeout(CALL_TIMEOUT)
}

/// Has a node call itself `count` times, with 32 raw bytes.
///
/// # Panics
/// The node does not start.
pub fn local_calls(count: u64) {
    let tokio =
        tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let runtime: Arc<dyn Runtime> = Arc::new(chinwag_tokio::Tokio::new(tokio.handle().clone()));
    tokio.block_on(async {
        let node = start(&runtime, CLIENT, &[], None).await;
        node.add_service(Echo).expect("the first");
        let client = node.client::<Echo>(CLIENT);
        for _ in 0..count {
            let body = Raw(Bytes::from_static(&[7; 32]));
            client.call_method::<EchoRaw>(&body).await.expect("answered");
        }
    });
}

/// A service that returns each request as its reply.
struct Echo;

impl Service for Echo {
    const NAME: &'static str = "bench";
    fn methods(methods: &mut Methods<Self>) {
        methods.add::<Msg>().add::<MsgVec>().add::<Later>().add::<EchoRaw>().add::<Note>();
    }
}

pub(super) const NAME: &str = "a-short-name";

/// A message with a `Bytes` body, like the one that the other frameworks send.
#[derive(rkyv::Archive, rkyv::Serialize)]
pub(super) struct Msg {
    id: u64,
    name: String,
    body: Bytes,
}

impl Echoed for Msg {
    fn new(size: usize) -> Self {
        Self { id: 7, name: NAME.into(), body: vec![7; size].into() }
    }

    fn echo(msg: &ArchivedMsg, bytes: &Bytes) -> Self {
        let body = bytes.slice_ref(&msg.body);
        Self { id: msg.id.to_native(), name: msg.name.as_str().to_owned(), body }
    }

    fn size(msg: &ArchivedMsg) -> usize {
        msg.body.len()
    }
}

impl Message for Msg {
    type Reply = Self;
    const NAME: &'static str = "echo";
    const LAYOUTS: Layouts = Layouts::NONE;
}

impl Handler<Msg> for Echo {
    async fn handle(&self, _: &Context, msg: View<Msg>) -> Result<Msg, Status> {
        Ok(Msg::echo(&msg, msg.bytes()))
    }
}

/// Like [`Msg`], with a `Vec<u8>` body.
#[derive(rkyv::Archive, rkyv::Serialize)]
pub(super) struct MsgVec {
    id: u64,
    name: String,
    body: Vec<u8>,
}

impl Echoed for MsgVec {
    fn new(size: usize) -> Self {
        Self { id: 7, name: NAME.into(), body: vec![7; size] }
    }

    fn echo(msg: &ArchivedMsgVec, _: &Bytes) -> Self {
        let body = msg.body.as_slice().to_owned();
        Self { id: msg.id.to_native(), name: msg.name.as_str().to_owned(), body }
    }

    fn size(msg: &ArchivedMsgVec) -> usize {
        msg.body.len()
    }
}

impl Message for MsgVec {
    type Reply = Self;
    const NAME: &'static str = "echo vec";
    const LAYOUTS: Layouts = Layouts::NONE;
}

impl Handler<MsgVec> for Echo {
    async fn handle(&self, _: &Context, msg: View<MsgVec>) -> Result<MsgVec, Status> {
        Ok(MsgVec::echo(&msg, msg.bytes()))
    }
}

/// A [`Msg`] whose handler waits once before it answers.
#[derive(rkyv::Archive, rkyv::Serialize)]
pub(super) struct Later(Msg);

impl Message for Later {
    type Reply = Self;
    const NAME: &'static str = "echo later";
    const LAYOUTS: Layouts = Layouts::NONE;
}

impl Handler<Later> for Echo {
    async fn handle(&self, _: &Context, msg: View<Later>) -> Result<Later, Status> {
        // The first poll is in the connection's task, and the second in another one.
        futures_lite::future::yield_now().await;
        Ok(Later(Msg::echo(&msg.0, msg.bytes())))
    }
}

/// A [`Msg`] that is not answered.
#[derive(rkyv::Archive, rkyv::Serialize)]
pub(super) struct Note(Msg);

impl Message for Note {
    type Reply = ();
    const NAME: &'static str = "note";
    const LAYOUTS: Layouts = Layouts::NONE;
}

impl Handler<Note> for Echo {
    async fn handle(&self, _: &Context, note: View<Note>) -> Result<(), Status> {
        std::hint::black_box(note.0.body.len());
        Ok(())
    }
}

/// The method that echoes raw bytes.
struct EchoRaw;

impl Method for EchoRaw {
    type Request = Raw;
    type Reply = Raw;
    const NAME: &'static str = "echo raw";
    const LAYOUTS: Layouts = Layouts::NONE;
}

impl Handler<EchoRaw> for Echo {
    async fn handle(&self, _: &Context, body: Bytes) -> Result<Raw, Status> {
        Ok(Raw(body))
    }
}

#[derive(Clone)]
pub(super) struct RawCaller {
    client: Client<Echo>,
    body: Raw,
}

impl Caller for RawCaller {
    async fn call(&mut self) {
        let answer = self.client.call_method::<EchoRaw>(&self.body).await.expect("echoed");
        assert_eq!(answer.len(), self.body.0.len());
    }
}

/// Raw bytes.
pub(super) struct RawBytes(Nodes);

impl Setup for RawBytes {
    type Caller = RawCaller;

    async fn start(runtime: Arc<dyn Runtime>, connections: usize) -> Self {
        Self(Nodes::start(&runtime, connections).await)
    }

    fn caller(&self, connection: usize, size: usize) -> RawCaller {
        RawCaller {
            client: self.0.client.client(self.0.servers[connection].id()),
            body: vec![7; size].into(),
        }
    }
}

/// A caller that reuses one message, passing it by reference.
pub(super) struct TypedCaller<M: Message<Reply = M>> {
    client: Client<Echo>,
    message: Arc<M>,
    is_answer: fn(&View<M>, &M) -> bool,
}

impl<M: Message<Reply = M>> Clone for TypedCaller<M> {
    fn clone(&self) -> Self {
        Self {
            client: self.client.clone(),
            message: self.message.clone(),
            is_answer: self.is_answer,
        }
    }
}

impl<M: Message<Reply = M>> Caller for TypedCaller<M>
where
    Echo: Handler<M>,
{
    async fn call(&mut self) {
        let answer = self.client.call(&*self.message).await.expect("echoed");
        assert!((self.is_answer)(&answer, &self.message));
    }
}

/// Messages with a `Bytes` field.
pub(super) struct Typed(Nodes);

impl Setup for Typed {
    type Caller = TypedCaller<Msg>;

    async fn start(runtime: Arc<dyn Runtime>, connections: usize) -> Self {
        Self(Nodes::start(&runtime, connections).await)
    }

    fn caller(&self, connection: usize, size: usize) -> TypedCaller<Msg> {
        self.0.typed(connection, size)
    }
}

/// [`Typed`] with a handler that waits.
pub(super) struct Waiting(Nodes);

impl Setup for Waiting {
    type Caller = TypedCaller<Later>;

    async fn start(runtime: Arc<dyn Runtime>, connections: usize) -> Self {
        Self(Nodes::start(&runtime, connections).await)
    }

    fn caller(&self, connection: usize, size: usize) -> TypedCaller<Later> {
        waiting_caller(&self.0.client, &self.0.servers[connection], size)
    }
}

fn waiting_caller(from: &Node, to: &Node, size: usize) -> TypedCaller<Later> {
    let is_answer = |answer: &View<Later>, message: &Later| {
        answer.0.id == message.0.id && answer.0.body.len() == message.0.body.len()
    };
    TypedCaller {
        client: from.client(to.id()),
        message: Arc::new(Later(Msg::new(size))),
        is_answer,
    }
}

/// The nodes of a [`mesh`].
pub(super) struct AllToAll(Vec<Node>);

impl Setup for AllToAll {
    type Caller = TypedCaller<Later>;

    async fn start(runtime: Arc<dyn Runtime>, _: usize) -> Self {
        let (secret, others) = (Secret::from_bytes([7; 32]), mesh::NODES - 1);
        let Nodes { client, servers: mut nodes } =
            Nodes::start_with(&runtime, others, Some(&secret)).await;
        client.add_service(Echo).expect("the first");
        nodes.push(client);
        for node in &nodes {
            let seen = node.wait_for(|view| view.members().len() == others, JOIN_TIMEOUT).await;
            seen.expect("they join within moments");
        }
        Self(nodes)
    }

    fn caller(&self, pair: usize, size: usize) -> TypedCaller<Later> {
        let (from, to) = mesh::ends(pair);
        waiting_caller(&self.0[from], &self.0[to], size)
    }
}

/// Makes a client for each call.
#[derive(Clone)]
pub(super) struct NewClientCaller {
    node: Node,
    server: NodeId,
    message: Arc<Msg>,
}

impl Caller for NewClientCaller {
    async fn call(&mut self) {
        let answer = self.node.client::<Echo>(self.server).call(&*self.message).await;
        assert_eq!(answer.expect("echoed").body.len(), self.message.body.len());
    }
}

/// [`Typed`] as `node.client(id).call(..)`.
pub(super) struct NewClient(Nodes);

impl Setup for NewClient {
    type Caller = NewClientCaller;

    async fn start(runtime: Arc<dyn Runtime>, connections: usize) -> Self {
        Self(Nodes::start(&runtime, connections).await)
    }

    fn caller(&self, connection: usize, size: usize) -> NewClientCaller {
        let (node, server) = (self.0.client.clone(), self.0.servers[connection].id());
        NewClientCaller { node, server, message: Arc::new(Msg::new(size)) }
    }
}

/// [`Typed`] in a cluster with a secret.
pub(super) struct Encrypted(Nodes);

impl Setup for Encrypted {
    type Caller = TypedCaller<Msg>;

    async fn start(runtime: Arc<dyn Runtime>, connections: usize) -> Self {
        Self(Nodes::start_with(&runtime, connections, Some(&Secret::from_bytes([7; 32]))).await)
    }

    fn caller(&self, connection: usize, size: usize) -> TypedCaller<Msg> {
        self.0.typed(connection, size)
    }
}

/// Messages with a `Vec<u8>` field.
pub(super) struct TypedVec(Nodes);

impl Setup for TypedVec {
    type Caller = TypedCaller<MsgVec>;

    async fn start(runtime: Arc<dyn Runtime>, connections: usize) -> Self {
        Self(Nodes::start(&runtime, connections).await)
    }

    fn caller(&self, connection: usize, size: usize) -> TypedCaller<MsgVec> {
        let message = Arc::new(MsgVec::new(size));
        let is_answer = |answer: &View<MsgVec>, message: &MsgVec| {
            answer.id == message.id && answer.body.len() == message.body.len()
        };
        TypedCaller {
            client: self.0.client.client(self.0.servers[connection].id()),
            message,
            is_answer,
        }
    }
}

#[derive(Clone)]
pub(super) struct Sender {
    client: Client<Echo>,
    note: Arc<Note>,
}

impl Caller for Sender {
    /// Done once the message is within the window, so senders go at the pace of the handlers.
    async fn call(&mut self) {
        self.client.send(&*self.note).await.expect("accepted");
    }
}

/// One-way messages with a `Bytes` field.
pub(super) struct OneWay(Nodes);

impl Setup for OneWay {
    type Caller = Sender;

    async fn start(runtime: Arc<dyn Runtime>, connections: usize) -> Self {
        Self(Nodes::start(&runtime, connections).await)
    }

    fn caller(&self, connection: usize, size: usize) -> Sender {
        let note = Note(Msg::new(size));
        Sender { client: self.0.client.client(self.0.servers[connection].id()), note: note.into() }
    }
}
