//! The three services. Each handler records its operation, and then carries out that operation's
//! order.

use std::sync::{Arc, OnceLock};

use chinwag::messages::{Layouts, Method};
use chinwag::server::{CallInfo, Handler, Interceptor, Methods};
use chinwag::{Bytes, Code, Context, Incoming, Node, Outgoing, Raw, Service, Status, service};

use super::attempt::{Clients, Manner};
use super::body;
use super::causes::Payload;
use super::op::{Kind, Letter, Moment, NODES, OpId, Order, RunId, ServiceName, Via};
use super::record::Record;

/// One instance of a service.
#[derive(Clone)]
pub(super) struct Instance {
    record: Arc<Record>,
    run: RunId,
    removed: Arc<OnceLock<Moment>>,
}

impl Instance {
    pub(super) fn add(node: &Node, name: ServiceName, record: &Arc<Record>, run: RunId) -> Self {
        let instance = Self { record: record.clone(), run, removed: Arc::default() };
        let added = match name {
            ServiceName::Quick => node.add_service(Quick(instance.clone())),
            ServiceName::Slow => node.add_service(Slow(instance.clone())),
            ServiceName::Forward => node.add_service(Forward(instance.clone())),
        };
        added.expect("the node lacks the service");
        instance
    }

    pub(super) fn remove(&self, node: &Node, name: ServiceName) {
        let was_there = match name {
            ServiceName::Quick => node.remove_service::<Quick>(),
            ServiceName::Slow => node.remove_service::<Slow>(),
            ServiceName::Forward => node.remove_service::<Forward>(),
        };
        assert!(was_there, "{name:?} was added");
        self.removed.set(self.record.now()).expect("it is removed once");
    }

    /// Records the first poll of a handler. The request is dropped, which frees its budget.
    fn begin(&self, cx: &Context, request: Bytes) -> Handling<'_> {
        let id = body::id_in(cx.headers().get(body::HEADER).unwrap_or(&request));
        let (order, via) = self.record.begin(id, self.run, self.removed.get().copied());
        if !body::is_request(&request, id, order.len) {
            self.record.history().damage.push(format!("the request of #{id} has other bytes"));
        }
        drop(request);
        self.record.causes().receive(self.run, id, Payload::Request);
        Handling { instance: self, id, order, via, is_done: false }
    }

    /// Handles a request by waiting for as long as it says.
    async fn hold(&self, cx: &Context, request: Bytes) -> Raw {
        let handling = self.begin(cx, request);
        handling.wait(cx).await;
        handling.finish()
    }
}

/// A handler that runs. Its drop records how it ended.
struct Handling<'a> {
    instance: &'a Instance,
    id: OpId,
    order: Order,
    via: Via,
    is_done: bool,
}

impl Handling<'_> {
    /// Waits for the order's time. Returns `false` if a leave has ended the wait.
    async fn wait(&self, cx: &Context) -> bool {
        let (runtime, hold) = (cx.runtime(), self.order.hold);
        if matches!(self.order.kind, Kind::Poll | Kind::Subscription) {
            return runtime.timeout(hold, cx.leaving()).await.is_err();
        }
        if !hold.is_zero() {
            runtime.sleep(hold).await;
        }
        true
    }

    /// Makes a call or sends a message to the order's next host. The last hop is of kind `last`.
    async fn forward(&self, cx: &Context, last: Kind) {
        let Instance { record, run, .. } = self.instance;
        let Order { kind, next: to, hops, .. } = self.order;
        let (kind, next) = (if hops > 1 { kind } else { last }, (to + hops) % NODES);
        let order = Order { kind, to, next, hops: hops - 1, ..self.order };
        let timeout = self.via.timeout;
        let via = Via { run: *run, made: record.now(), timeout, parent: Some(self.id) };
        Clients::of_handler(cx, record, order.to, via).attempt(order, Manner::Await).await;
    }

    fn finish(mut self) -> Raw {
        self.is_done = true;
        self.instance.record.causes().send(self.instance.run, self.id, Payload::Reply);
        body::part(self.id, 0, self.order.part_len)
    }
}

impl Drop for Handling<'_> {
    fn drop(&mut self) {
        let record = &self.instance.record;
        record.write(|history, now| history.ops[self.id].handler_end = Some((now, self.is_done)));
    }
}

pub(super) struct Quick(Instance);

#[service(name = "quick")]
impl Quick {
    #[method(name = "call")]
    pub(super) async fn call(&self, cx: &Context, request: Bytes) -> Raw {
        self.0.hold(cx, request).await
    }

    #[method(name = "note", one_way)]
    pub(super) async fn note(&self, cx: &Context, request: Bytes) {
        self.0.hold(cx, request).await;
    }

    #[method(name = "long note", one_way, long)]
    pub(super) async fn long_note(&self, cx: &Context, request: Bytes) {
        self.0.hold(cx, request).await;
    }

    #[method(name = "banned", one_way)]
    pub(super) async fn banned(&self, cx: &Context, request: Bytes) {
        self.0.hold(cx, request).await;
    }

    #[method(name = "long banned", one_way, long)]
    pub(super) async fn long_banned(&self, cx: &Context, request: Bytes) {
        self.0.hold(cx, request).await;
    }

    /// Returns the number of chunks that it has sent.
    #[method(name = "download")]
    pub(super) async fn download(
        &self,
        cx: &Context,
        request: Bytes,
        mut chunks: Outgoing<Raw>,
    ) -> Result<u64, Status> {
        let (handling, mut sent) = (self.0.begin(cx, request), 0);
        while sent < handling.order.chunks && handling.wait(cx).await {
            self.0.record.causes().send(self.0.run, handling.id, Payload::Chunk(sent));
            chunks.send(&body::part(handling.id, sent, handling.order.part_len)).await?;
            sent += 1;
        }
        handling.finish();
        Ok(sent as u64)
    }

    /// Returns the number of chunks that it has received.
    #[method(name = "upload")]
    pub(super) async fn upload(
        &self,
        cx: &Context,
        request: Bytes,
        mut chunks: Incoming<Raw>,
    ) -> Result<u64, Status> {
        let (handling, mut read) = (self.0.begin(cx, request), 0);
        while let Some(chunk) = chunks.next().await {
            body::check_part(&self.0.record, &chunk?, handling.id, read, handling.order.part_len);
            self.0.record.causes().receive(self.0.run, handling.id, Payload::Chunk(read));
            handling.wait(cx).await;
            read += 1;
        }
        self.0.record.causes().receive(self.0.run, handling.id, Payload::EndOfUpload);
        handling.finish();
        Ok(read as u64)
    }
}

/// The service that handles `SlowJob`. It implements `Service` by hand, so that the program covers
/// services with and without the `#[service]` macro.
pub(super) struct Slow(Instance);

impl Service for Slow {
    const NAME: &'static str = "slow";
    const HAS_OWN_MAILBOX: bool = true;

    fn methods(methods: &mut Methods<Self>) {
        methods.add::<SlowJob>();
    }
}

pub(super) struct SlowJob;

impl Method for SlowJob {
    type Request = Raw;
    type Reply = ();
    const NAME: &'static str = "job";
    const LAYOUTS: Layouts = Layouts::NONE;
}

impl Handler<SlowJob> for Slow {
    const IS_SERIAL: bool = true;

    async fn handle(&self, cx: &Context, request: Bytes) -> Result<(), Status> {
        self.0.hold(cx, request).await;
        Ok(())
    }
}

pub(super) struct Forward(Instance);

#[service(name = "forward")]
impl Forward {
    #[method(name = "relay")]
    pub(super) async fn relay(&self, cx: &Context, request: Bytes) -> Raw {
        let handling = self.0.begin(cx, request);
        handling.forward(cx, Kind::Call).await;
        handling.finish()
    }

    #[method(name = "pass", one_way)]
    pub(super) async fn pass(&self, cx: &Context, request: Bytes) {
        let handling = self.0.begin(cx, request);
        handling.forward(cx, Kind::Send(Letter::Note)).await;
        handling.finish();
    }
}

/// Refuses the methods whose names end in "banned".
pub(super) struct Doorkeeper;

impl Interceptor for Doorkeeper {
    fn before(&self, call: &mut CallInfo) -> Result<(), Status> {
        match call.method().ends_with("banned") {
            true => Err(Status::new(Code::AppError, "it is banned")),
            false => Ok(()),
        }
    }
}
