//! An ordinary program is slowed down, is never refused, and loses nothing that was accepted
//! (`docs/protocol.md` §5.6, §5.12). This file has the service that all stories of it use.

mod calls;
mod mailbox;
mod programs;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, LazyLock, Mutex};

use chinwag::{
    Builder, Bytes, Config, Context, Handler, Incoming, Message, Node, OnRuntime, Outgoing, Raw,
    Status, View, message, service,
};
use chinwag_core::rpc;
use chinwag_sim::{World, millis};

const KIB: usize = 1 << 10;
const MIB: usize = 1 << 20;

/// `len` zeros that cost no memory of their own.
fn zeros(len: usize) -> Bytes {
    static ZEROS: LazyLock<Bytes> = LazyLock::new(|| vec![0; 16 * MIB].into());
    ZEROS.slice(..len)
}

/// A payload of `len` bytes, in words that are few to validate.
fn padding(len: usize) -> Vec<u128> {
    vec![0; len / 16]
}

/// What a handler is to do.
#[message]
#[derive(Clone, Default)]
struct Plan {
    /// The sequence that it belongs to, and its place there.
    topic: u64,
    number: u64,
    /// The members to which it is passed on, one after the other.
    path: Vec<u64>,
    /// How long the last handler waits.
    wait_ms: u64,
    /// Bytes of the answer, or of each chunk.
    len: usize,
    chunks: u64,
    /// Whether nested calls go through a client of the node, which knows nothing of the handler.
    is_plain: bool,
    /// Whether the handler keeps the request for ever.
    is_kept: bool,
    payload: Vec<u128>,
}

/// A call, which is passed on as a call.
#[message(name = "job", reply = Raw)]
struct Job(Plan);

/// A one-way message, which is passed on with `send`.
#[message(name = "note")]
struct Note(Plan);

/// The same, one at a time.
#[message(name = "step")]
struct Step(Plan);

/// Sends its chunks, then waits.
#[message(name = "download", reply = Raw, outgoing = Raw)]
struct Download(Plan);

/// Takes chunks, and waits after each.
#[message(name = "upload", reply = Raw, incoming = Raw, chunk_len_max = 256 << 10)]
struct Upload(Plan);

/// What the handlers of all nodes have seen.
#[derive(Default)]
struct Seen {
    /// The numbers of each topic, in the order in which their last handlers began.
    begun: Mutex<BTreeMap<u64, Vec<u64>>>,
    /// Last handlers that wait, and the most that did at once.
    waiting: AtomicUsize,
    waiting_max: AtomicUsize,
    kept: Mutex<Vec<View<Job>>>,
    /// Why one-way messages were not passed on.
    failures: Mutex<Vec<Status>>,
}

#[derive(Clone, Default)]
struct Worker(Arc<Seen>);

#[service(name = "worker")]
impl Worker {
    async fn job(&self, cx: &Context, job: View<Job>) -> Result<Raw, Status> {
        if job.0.is_kept {
            self.0.kept.lock().expect("no panic").push(job.clone());
        }
        let Some((next, plan)) = passed_on(&job.0) else { return self.work(cx, &job.0).await };
        let client = match plan.is_plain {
            true => cx.node().expect("it runs").client::<Self>(next),
            false => cx.client::<Self>(next),
        };
        client.without_timeout().call(&Job(plan)).await.map(Raw)
    }

    async fn note(&self, cx: &Context, note: View<Note>) {
        self.relay(cx, &note.0, Note).await;
    }

    #[method(one_way, serial)]
    async fn step(&self, cx: &Context, step: View<Step>) {
        self.relay(cx, &step.0, Step).await;
    }

    async fn download(
        &self,
        cx: &Context,
        download: View<Download>,
        mut outgoing: Outgoing<Raw>,
    ) -> Result<Raw, Status> {
        for _ in 0..download.0.chunks.to_native() {
            outgoing.send(&Raw(zeros(download.0.len.to_native() as usize))).await?;
        }
        pause(cx, &download.0).await;
        Ok(Raw::default())
    }

    async fn upload(
        &self,
        cx: &Context,
        upload: View<Upload>,
        mut incoming: Incoming<Raw>,
    ) -> Result<Raw, Status> {
        let mut len = 0;
        while let Some(chunk) = incoming.next().await {
            len += chunk?.len() as u64;
            pause(cx, &upload.0).await;
        }
        Ok(len.to_le_bytes().to_vec().into())
    }
}

impl Worker {
    fn begun(&self, topic: u64) -> Vec<u64> {
        self.0.begun.lock().expect("no panic").get(&topic).cloned().unwrap_or_default()
    }

    /// Panics unless the numbers 0 to `count` of a topic have begun, in order.
    #[track_caller]
    fn assert_begun(&self, topic: u64, count: u64) {
        let begun = self.begun(topic);
        let wrong = begun.iter().zip(0..).find(|(number, place)| *number != place);
        assert_eq!((begun.len() as u64, wrong), (count, None), "topic {topic}");
        assert_eq!(*self.0.failures.lock().expect("no panic"), []);
    }

    /// What the last handler of a path does.
    async fn work(&self, cx: &Context, plan: &ArchivedPlan) -> Result<Raw, Status> {
        let Seen { begun, waiting, waiting_max, .. } = &*self.0;
        begun
            .lock()
            .expect("no panic")
            .entry(plan.topic.into())
            .or_default()
            .push(plan.number.into());
        if plan.wait_ms > 0 {
            waiting_max.fetch_max(waiting.fetch_add(1, SeqCst) + 1, SeqCst);
            pause(cx, plan).await;
            waiting.fetch_sub(1, SeqCst);
        }
        Ok(Raw(zeros(plan.len.to_native() as usize)))
    }

    /// Handles a one-way message, or passes it on.
    async fn relay<M: Message>(&self, cx: &Context, plan: &ArchivedPlan, message: fn(Plan) -> M)
    where
        Self: Handler<M>,
    {
        let Some((next, plan)) = passed_on(plan) else { return drop(self.work(cx, plan).await) };
        if let Err(status) = cx.client::<Self>(next).send(&message(plan)).await {
            self.0.failures.lock().expect("no panic").push(status);
        }
    }
}

fn pause(cx: &Context, plan: &ArchivedPlan) -> impl Future<Output = ()> + use<> {
    cx.node().expect("it runs").sleep(millis(plan.wait_ms.into()))
}

/// The next member of the path, and what it is sent.
fn passed_on(plan: &ArchivedPlan) -> Option<(u64, Plan)> {
    let (next, path) = plan.path.split_first()?;
    let plan = Plan {
        topic: plan.topic.into(),
        number: plan.number.into(),
        path: path.iter().map(|member| member.to_native()).collect(),
        wait_ms: plan.wait_ms.into(),
        len: plan.len.to_native() as usize,
        is_plain: plan.is_plain,
        payload: vec![0; plan.payload.len()],
        ..Plan::default()
    };
    Some((next.to_native(), plan))
}

/// Nodes with default settings.
async fn cluster(world: &World, count: usize) -> (Vec<Node>, Worker) {
    cluster_with(world, count, |builder| builder).await
}

async fn cluster_with(
    world: &World,
    count: usize,
    configure: fn(Builder<OnRuntime>) -> Builder<OnRuntime>,
) -> (Vec<Node>, Worker) {
    let worker = Worker::default();
    let served = worker.clone();
    let boot = move |node: &Node| node.add_service(served.clone());
    let configure = move |builder, _| configure(builder);
    (world.cluster_with(count, Config::lan(), configure, boot).await, worker)
}

/// Limits that a few megabytes reach, in the proportions of the defaults.
fn small_limits() -> rpc::Config {
    rpc::Config {
        in_flight_max: 128,
        message_len_max: 300 << 10,
        request_budget: 1_200 << 10,
        stream_reserve_max: 2 << 20,
        stream_pool_max: 1 << 20,
        outbound_len_max: 1 << 20,
        answers_out_max: 1 << 20,
        ..rpc::Config::default()
    }
}

#[track_caller]
fn assert_all_ok<T>(results: Vec<Result<T, Status>>) {
    let count = results.len();
    let failed: Vec<Status> = results.into_iter().filter_map(Result::err).collect();
    assert!(failed.is_empty(), "{} of {count} failed: {}", failed.len(), failed[0]);
}

/// Panics unless a call was refused before it was sent, by the name of this setting.
#[track_caller]
fn assert_refused(status: &Status, setting: &str) {
    let is_refused = status.code == chinwag::Code::Overloaded && status.never_sent();
    assert!(is_refused && status.message.contains(setting), "{status}");
}
