//! `Desk`: the service whose handlers use nested calls, the store, leases and topics.

use std::sync::Arc;

use chinwag::{Code, Consistency, Context, Event, Node, Outgoing, Status, service};
use chinwag_sim::{millis, secs};

use super::parts::{Parts, TOPIC};
use super::{App, Error, Ledger, NODES};

/// The number of counters.
pub(super) const KEYS: u64 = 8;

pub(super) struct Desk<A> {
    pub(super) app: A,
    pub(super) parts: Parts,
    ledger: Arc<Ledger>,
}

#[service(name = "desk")]
impl<A: App> Desk<A> {
    #[method(name = "work")]
    pub(super) async fn work(
        &self,
        cx: &Context,
        number: u64,
        pause_ms: u64,
    ) -> Result<(), Status> {
        cx.runtime().sleep(millis(pause_ms)).await;
        let result = self.use_everything(cx, number).await;
        self.ledger.note(cx.runtime().id(), &result);
        result
    }

    /// Returns when this node announces its leave.
    #[method(name = "poll")]
    async fn poll(&self, cx: &Context) {
        cx.leaving().await;
        self.ledger.note(cx.runtime().id(), &Ok::<(), Status>(()));
    }

    /// Ends when the members have acknowledged the leave.
    #[method(name = "watch")]
    async fn watch(&self, cx: &Context) {
        let mut events = cx.node().expect("it runs").watch();
        while !matches!(events.next().await, None | Some(Event::LeaveCompleted { .. })) {}
    }

    /// Subscribes to a topic without messages, and returns when the leave ends that subscription.
    #[method(name = "relay")]
    async fn relay(&self) -> Result<(), Status> {
        let mut subscription = self.parts.topics.subscribe::<u64>("silent").await?;
        while subscription.next().await.is_some() {}
        Ok(())
    }
}

impl<A: App> Desk<A> {
    /// Starts a node's extensions, and adds the `Desk` service once they are ready.
    pub(super) async fn start(node: Node, ledger: Arc<Ledger>) -> Result<Arc<Self>, Error> {
        node.add_service(Peer)?;
        let (app, parts) = A::start(&node).await?;
        let slowness = [0, 0, 2, 8][ledger.world.choose(4) as usize];
        parts.serve_slots(&node, ledger.clone(), secs(slowness));
        parts.registry.set(format!("node/{}", node.id()), "")?;
        node.ready(secs(50)).await?;
        // The late joiner is not checked: other nodes are leaving, so it may become unready again.
        if node.id().get() <= NODES.into() {
            parts.verify_ready(&node.runtime()).await?;
        }
        let desk = Arc::new(Self { app, parts, ledger });
        node.add_service(desk.clone())?;
        Ok(desk)
    }

    async fn use_everything(&self, cx: &Context, number: u64) -> Result<(), Status> {
        let Parts { documents, topics, .. } = &self.parts;
        PeerClient(cx.balanced().attempts(6)).call_back(50).await?;
        documents.put(number, "done", Consistency::Quorum).await.map_err(Status::from_error)?;
        let read = documents.get(number, Consistency::Quorum).await.map_err(Status::from_error)?;
        read.ok_or(Status::new(Code::AppError, "a quorum read misses a quorum write"))?;
        self.parts.add(number % KEYS, 1).await?;
        self.app.work(number).await?;
        Ok(topics.publish(TOPIC, &number).await?)
    }
}

/// The service that handlers call.
pub struct Peer;

#[service(name = "peer")]
impl Peer {
    /// Answers at once.
    #[method(name = "ping")]
    pub async fn ping(&self) {}

    /// Pings the caller after a pause.
    #[method(name = "call back")]
    pub async fn call_back(&self, cx: &Context, pause_ms: u64) -> Result<(), Status> {
        cx.runtime().sleep(millis(pause_ms)).await;
        PeerClient(cx.client(cx.caller().id)).ping().await.map(drop)
    }

    /// Never ends.
    #[method(name = "subscribe")]
    pub async fn subscribe(&self, _news: Outgoing<u8>) {
        std::future::pending::<()>().await;
    }
}

/// Opens calls that last until `leaver` leaves: three from `caller` to `leaver`, and a subscription
/// in the other direction.
pub(super) fn open_long_calls<A: App>(caller: &Node, leaver: &Node) {
    let desk = || DeskClient(caller.client::<Desk<A>>(leaver.id()).without_timeout());
    let (polled, watched, relayed) = (desk(), desk(), desk());
    caller.spawn(async move { _ = polled.poll().await.expect("the poll ends well") });
    caller.spawn(async move { _ = watched.watch().await.expect("the watch ends well") });
    caller.spawn(async move { _ = relayed.relay().await.expect("the relay ends well") });
    let peer = PeerClient(leaver.client(caller.id()).without_timeout());
    leaver.spawn(async move { _ = peer.subscribe().await.expect("it opens").reply().await });
}
