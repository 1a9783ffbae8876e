//! [`Worker`]: the service of most scripted tests. Each request carries a [`Plan`] for its handler.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock, Mutex, MutexGuard};
use std::time::Duration;

use chinwag::messages::Message;
use chinwag::select::{NodeSelector, Picks, SelectError, Topology};
use chinwag::server::Handler;
use chinwag::{
    Bytes, Consistency, Context, Incoming, Node, Outgoing, Raw, Status, View, message, service,
};
use chinwag_sim::{World, millis, secs};
use tokio::sync::Semaphore;

pub(crate) const KIB: usize = 1 << 10;
pub(crate) const MIB: usize = 1 << 20;

/// A wait, in milliseconds, that outlasts every test.
pub(crate) const ENDLESS: u64 = 1_000_000_000;

/// Returns `len` zeros without allocating.
pub(crate) fn zeros(len: usize) -> Raw {
    static ZEROS: LazyLock<Bytes> = LazyLock::new(|| vec![0; 17 * MIB].into());
    Raw(ZEROS.slice(..len))
}

/// Instructions for a handler.
#[message]
#[derive(Clone, Default)]
pub(crate) struct Plan {
    /// The sequence that the request belongs to, and its position there.
    pub(crate) topic: u64,
    pub(crate) number: u64,
    /// The members to which the request is forwarded, one after the other.
    pub(crate) path: Vec<u64>,
    /// How long the last handler waits.
    pub(crate) wait_ms: u64,
    /// Bytes of the answer, or of each chunk.
    pub(crate) len: usize,
    pub(crate) chunks: u64,
    pub(crate) via: Via,
    /// Padding, in large words because those are quick to validate.
    pub(crate) payload: Vec<u128>,
}

impl Plan {
    /// Adds `len` bytes to the request.
    pub(crate) fn padded(self, len: usize) -> Self {
        Self { payload: vec![0; len / 16], ..self }
    }
}

pub(crate) fn numbered(number: u64, wait_ms: u64) -> Plan {
    Plan { number, wait_ms, ..Plan::default() }
}

pub(crate) fn waiting(wait_ms: u64) -> Plan {
    numbered(0, wait_ms)
}

pub(crate) fn answering(len: usize) -> Plan {
    Plan { len, ..Plan::default() }
}

/// The kind of client with which a handler forwards a call.
#[message]
#[derive(Clone, Copy, Default)]
pub(crate) enum Via {
    #[default]
    Context,
    /// A client of the node, which knows nothing of the handler.
    Node,
    Balanced,
    FanOut,
}

/// A call, which is forwarded as a call.
#[message(name = "job", reply = Raw)]
pub(crate) struct Job(pub(crate) Plan);

/// A one-way message, which is forwarded with `send`.
#[message(name = "note")]
pub(crate) struct Note(pub(crate) Plan);

/// A [`Note`] whose handlers run one at a time.
#[message(name = "step")]
pub(crate) struct Step(pub(crate) Plan);

/// A stream whose handler sends its chunks, and then waits.
#[message(name = "download", reply = Raw, outgoing = Raw)]
pub(crate) struct Download(pub(crate) Plan);

/// A stream whose handler waits after each chunk, and answers with the number of bytes.
#[message(name = "upload", reply = u64, incoming = Raw, chunk_len_max = 256 << 10)]
pub(crate) struct Upload(pub(crate) Plan);

/// The record of the last handlers of all paths, on all nodes.
#[derive(Default)]
pub(crate) struct Seen {
    /// The numbers of each topic, in the order in which their handlers began.
    begun: BTreeMap<u64, Vec<u64>>,
    /// The times at which handlers began to wait, and at which they were dropped while waiting.
    pub(crate) waits: Vec<Duration>,
    pub(crate) cancellations: Vec<Duration>,
    /// The number of handlers that wait now, and its highest value.
    pub(crate) waiting: usize,
    pub(crate) waiting_max: usize,
    /// The errors of forwarding one-way messages.
    pub(crate) failures: Vec<Status>,
}

/// Clones share their record and their gate.
#[derive(Clone)]
pub(crate) struct Worker {
    world: World,
    seen: Arc<Mutex<Seen>>,
    /// A semaphore without permits. Long polls wait until it is closed.
    pub(crate) gate: Arc<Semaphore>,
}

#[service(name = "worker")]
impl Worker {
    pub(crate) async fn job(&self, cx: &Context, job: View<Job>) -> Result<Raw, Status> {
        let Some((next, plan)) = forwarded(&job.0) else { return Ok(self.work(cx, &job.0).await) };
        let (job, node) = (Job(plan), || cx.node().expect("it runs"));
        let client = match job.0.via {
            Via::Context => cx.client::<Self>(next),
            Via::Node => node().client::<Self>(next),
            Via::Balanced => {
                let only = cx.balanced::<Self>().selector(Only(next)).timeout(secs(3_600));
                return only.call(&job).await.map(Raw);
            }
            Via::FanOut => {
                let first = cx
                    .fan_out::<Self>([next])
                    .timeout(secs(3_600))
                    .first_and_cancel_rest(1, &job)
                    .await;
                return first.map(|_| zeros(job.0.len)).map_err(|it| it.failures[0].1.clone());
            }
        };
        client.without_timeout().call(&job).await.map(Raw)
    }

    pub(crate) async fn note(&self, cx: &Context, note: View<Note>) {
        self.relay(cx, &note.0, Note).await;
    }

    #[method(one_way, serial)]
    pub(crate) async fn step(&self, cx: &Context, step: View<Step>) {
        self.relay(cx, &step.0, Step).await;
    }

    #[method(name = "long", one_way, long)]
    pub(crate) async fn long(&self) {
        self.begin(0, 0);
    }

    pub(crate) async fn download(
        &self,
        cx: &Context,
        download: View<Download>,
        mut outgoing: Outgoing<Raw>,
    ) -> Result<Raw, Status> {
        self.begin(download.0.topic.into(), download.0.number.into());
        for _ in 0..download.0.chunks.to_native() {
            outgoing.send(&zeros(download.0.len.to_native() as usize)).await?;
        }
        self.wait(cx, &download.0).await;
        Ok(Raw::default())
    }

    pub(crate) async fn upload(
        &self,
        cx: &Context,
        upload: View<Upload>,
        mut incoming: Incoming<Raw>,
    ) -> Result<u64, Status> {
        let mut len = 0;
        while let Some(chunk) = incoming.next().await {
            len += chunk?.len() as u64;
            self.wait(cx, &upload.0).await;
        }
        Ok(len)
    }

    #[method(name = "echo")]
    pub(crate) async fn echo(
        &self,
        mut incoming: Incoming<Raw>,
        mut outgoing: Outgoing<Raw>,
    ) -> Result<(), Status> {
        while let Some(chunk) = incoming.next().await {
            outgoing.send(&Raw(chunk?)).await?;
        }
        Ok(())
    }

    /// Reads no chunk, and sends chunks until it is blocked.
    #[method(name = "stall")]
    pub(crate) async fn stall(
        &self,
        _unread: Incoming<Raw>,
        mut outgoing: Outgoing<Raw>,
    ) -> Result<(), Status> {
        loop {
            outgoing.send(&zeros(60_000)).await?;
        }
    }

    /// Takes bytes that need no validation, and returns the id of its node.
    #[method(name = "put")]
    pub(crate) async fn put(&self, cx: &Context, _: Bytes) -> u64 {
        cx.runtime().id().get()
    }

    /// Keeps its request, and never answers.
    #[method(name = "hold")]
    pub(crate) async fn hold(&self, _held: Bytes) {
        std::future::pending::<()>().await;
    }

    /// Waits until the gate is closed.
    #[method(name = "poll")]
    pub(crate) async fn poll(&self) {
        self.begin(0, 0);
        self.gate.acquire().await.expect_err("it has no permits");
    }

    /// Sends the id of its node twice when the gate is closed, and answers with the same id.
    #[method(name = "subscribe")]
    pub(crate) async fn subscribe(
        &self,
        cx: &Context,
        mut ids: Outgoing<u64>,
    ) -> Result<u64, Status> {
        self.poll().await;
        let id = cx.runtime().id().get();
        ids.send(&id).await?;
        ids.send(&id).await.map(|()| id)
    }

    /// Closes the gate.
    #[method(name = "wake")]
    pub(crate) async fn wake(&self) {
        self.gate.close();
    }

    /// Sends one chunk when its node begins to leave.
    #[method(name = "follow")]
    pub(crate) async fn follow(&self, cx: &Context, mut news: Outgoing<u8>) -> Result<(), Status> {
        cx.leaving().await;
        news.send(&7).await
    }
}

impl Worker {
    pub(crate) fn new(world: &World) -> Self {
        Self { world: world.clone(), seen: Arc::default(), gate: Arc::new(Semaphore::new(0)) }
    }

    /// Returns a function that adds this worker to a starting node.
    pub(crate) fn boot(&self) -> impl Fn(&Node) -> Result<(), String> + Send + Sync + use<> {
        let worker = self.clone();
        move |node| node.add_service(worker.clone()).map_err(|error| error.to_string())
    }

    pub(crate) fn seen(&self) -> MutexGuard<'_, Seen> {
        self.seen.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }

    /// Returns the numbers of `topic` whose handlers have begun, in that order.
    pub(crate) fn begun(&self, topic: u64) -> Vec<u64> {
        self.seen().begun.get(&topic).cloned().unwrap_or_default()
    }

    /// Panics unless exactly the numbers `0..count` of `topic` have begun, in order.
    #[track_caller]
    pub(crate) fn assert_begun(&self, topic: u64, count: u64) {
        let begun = self.begun(topic);
        let wrong = begun.iter().zip(0..).find(|(number, place)| *number != place);
        assert_eq!((begun.len() as u64, wrong), (count, None), "topic {topic}");
        assert_eq!(self.seen().failures, []);
    }

    fn begin(&self, topic: u64, number: u64) {
        self.seen().begun.entry(topic).or_default().push(number);
    }

    /// Acts as the last handler of a path, and returns its answer.
    pub(crate) async fn work(&self, cx: &Context, plan: &ArchivedPlan) -> Raw {
        self.begin(plan.topic.into(), plan.number.into());
        self.wait(cx, plan).await;
        zeros(plan.len.to_native() as usize)
    }

    async fn wait(&self, cx: &Context, plan: &ArchivedPlan) {
        if plan.wait_ms > 0 {
            let mut wait = Wait::begin(self);
            cx.runtime().sleep(millis(plan.wait_ms.into())).await;
            wait.is_over = true;
        }
    }

    /// Handles a one-way message, or forwards it.
    async fn relay<M: Message>(&self, cx: &Context, plan: &ArchivedPlan, message: fn(Plan) -> M)
    where
        Self: Handler<M>,
    {
        let Some((next, plan)) = forwarded(plan) else { return drop(self.work(cx, plan).await) };
        if let Err(status) = cx.client::<Self>(next).send(&message(plan)).await {
            self.seen().failures.push(status);
        }
    }
}

/// A handler's wait. Dropping it before it is over records a cancellation.
struct Wait<'a> {
    worker: &'a Worker,
    is_over: bool,
}

impl<'a> Wait<'a> {
    fn begin(worker: &'a Worker) -> Self {
        let (now, mut seen) = (worker.world.now(), worker.seen());
        seen.waits.push(now);
        seen.waiting += 1;
        seen.waiting_max = seen.waiting_max.max(seen.waiting);
        Self { worker, is_over: false }
    }
}

impl Drop for Wait<'_> {
    fn drop(&mut self) {
        let (now, mut seen) = (self.worker.world.now(), self.worker.seen());
        seen.waiting -= 1;
        seen.cancellations.extend((!self.is_over).then_some(now));
    }
}

/// Returns the next member of the path, and the plan to send there.
fn forwarded(plan: &ArchivedPlan) -> Option<(u64, Plan)> {
    let (next, path) = plan.path.split_first()?;
    let plan = Plan {
        topic: plan.topic.into(),
        number: plan.number.into(),
        path: path.iter().map(|member| member.to_native()).collect(),
        wait_ms: plan.wait_ms.into(),
        len: plan.len.to_native() as usize,
        via: rkyv::deserialize::<Via, rkyv::rancor::Error>(&plan.via).expect("it has no fields"),
        payload: vec![0; plan.payload.len()],
        ..Plan::default()
    };
    Some((next.to_native(), plan))
}

/// A selector that always picks the member with this id.
pub(crate) struct Only(pub(crate) u64);

impl NodeSelector for Only {
    fn select(&self, _: &Topology, _: Consistency, picks: &mut Picks) -> Result<(), SelectError> {
        picks.clear();
        picks.push(self.0.into());
        Ok(())
    }
}
