//! Calls, streams and one-way messages (`docs/rpc.md`), tested through the public API.
//!
//! The scripted tests share the service in `worker` and the helpers in this file. Their nodes have
//! default settings unless a test changes them, and time is simulated, so bounds are exact.

mod background;
mod backpressure;
mod balanced;
mod choosing;
mod delivery;
mod distance;
mod error_texts;
mod failures;
mod flushes;
mod head_of_line;
mod healthy;
mod keeping;
mod leave;
mod limited;
mod mailbox;
mod mass_leave;
mod needs;
mod one_way_handlers;
mod outcomes;
mod porting;
mod program;
mod progress;
mod queued_parts;
mod quorum;
mod reconnect;
mod repeated_headers;
mod requests;
mod send_all;
mod sick_members;
mod stacks;
mod subscriptions;
mod traces;
mod views;
mod windows;
mod worker;
mod zeros;

use std::time::Duration;

use chinwag::cluster::OnRuntime;
use chinwag::protocol::rpc;
use chinwag::{Builder, Client, Code, Config, Guest, Node, Status};
use chinwag_sim::fault::Quality;
use chinwag_sim::{World, check, millis, secs};
use chinwag_tests::keys::secret;
use chinwag_tests::wait::until;
use futures_util::FutureExt as _;
use futures_util::future::{join, join_all};

use self::worker::*;

/// A timeout that no call reaches.
const FAR: Duration = secs(600);

type Configure = fn(Builder<OnRuntime>) -> Builder<OnRuntime>;

/// Starts `count` nodes that serve the returned worker.
async fn cluster(world: &World, count: usize) -> (Vec<Node>, Worker) {
    cluster_with(world, count, |builder| builder).await
}

async fn cluster_with(world: &World, count: usize, configure: Configure) -> (Vec<Node>, Worker) {
    cluster_of(world, count, Config::lan(), move |builder, _| configure(builder)).await
}

async fn cluster_of(
    world: &World,
    count: usize,
    config: Config,
    configure: impl Fn(Builder<OnRuntime>, u32) -> Builder<OnRuntime> + Send + Sync + 'static,
) -> (Vec<Node>, Worker) {
    let worker = Worker::new(world);
    (world.cluster_with(count, config, configure, worker.boot()).await, worker)
}

/// Starts two nodes as [`cluster_of`] does, and waits until their connection has closed as idle.
async fn disconnected_pair(
    world: &World,
    configure: fn(Builder<OnRuntime>, u32) -> Builder<OnRuntime>,
) -> (Vec<Node>, Worker) {
    // Keep membership from using the connection, so that it becomes idle. Most connections of a
    // large cluster are idle in the same way.
    let config = Config { refusals: false, sync_interval: secs(3_600), ..Config::lan() };
    let (nodes, worker) = cluster_of(world, 2, config, configure).await;
    let is_closed = async || nodes[0].stats().connections == 0;
    until(world, secs(3_000), secs(10), "the idle connection is closed", is_closed).await;
    (nodes, worker)
}

fn encrypted(builder: Builder<OnRuntime>) -> Builder<OnRuntime> {
    builder.secret(secret(0))
}

/// Returns limits that a few megabytes reach, in the proportions of the defaults.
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

/// Connects a guest on `host` to `seed`.
async fn guest(world: &World, host: u32, seed: &Node) -> Guest {
    let guest = Guest::builder([seed.advertised_addr().to_string()]);
    let guest = if seed.security().is_some() { guest.secret(secret(0)) } else { guest };
    guest.connect_on(world.runtime(host)).await.expect("it is let in")
}

/// Resets every connection that carries a byte during `time`, and waits for that long.
async fn reset(world: &World, time: Duration) {
    world.now_goes_wrong().lasting(time).links(Quality { reset: 1_000_000, ..Quality::default() });
    world.run_for(time).await;
}

/// Installs a new secret on all nodes, and uses it.
fn use_new_key(nodes: &[Node]) {
    chinwag_tests::keys::rotate(nodes.iter().rev(), 1);
}

/// Changes the secret in the three steps of `docs/security.md`.
async fn rotate(world: &World, nodes: &[Node]) {
    let old = nodes[0].security().expect("encrypted").key_in_use();
    use_new_key(nodes);
    world.run_for(secs(3)).await;
    for node in nodes {
        node.security().expect("encrypted").remove(old).expect("no node uses it");
    }
}

async fn leave_and_shut_down(node: &Node) {
    node.leave().await.expect("it leaves");
    node.shutdown().await;
}

/// Returns how long `work` takes. Panics if it fails.
async fn timed<T, E: std::fmt::Debug>(
    world: &World,
    work: impl Future<Output = Result<T, E>>,
) -> Duration {
    let start = world.now();
    work.await.expect("it succeeds");
    world.now() - start
}

/// Makes one call, and checks the length of its answer.
async fn call(client: Client<Worker>, plan: Plan) -> Result<(), Status> {
    let len = plan.len;
    client.call(&Job(plan)).await.map(|answer| assert_eq!(answer.len(), len))
}

/// Makes `count` calls at once from one task. No answer is kept.
async fn at_once(client: &Client<Worker>, count: usize, plan: Plan) -> Vec<Result<(), Status>> {
    let len = plan.len;
    let job = Job(plan);
    let call = async || client.call(&job).await.map(|answer| assert_eq!(answer.len(), len));
    join_all((0..count).map(|_| call())).await
}

/// Downloads `chunks` chunks of `len` bytes, and checks that all arrive.
async fn download(client: &Client<Worker>, chunks: u64, len: usize) -> Result<(), Status> {
    let mut call = client.open(&Download(Plan { chunks, ..answering(len) })).await?;
    let mut read = 0;
    while let Some(chunk) = call.next().await {
        assert_eq!(chunk?.len(), len);
        read += 1;
    }
    call.reply().await.map(|_| assert_eq!(read, chunks))
}

/// Starts each future as a task of `node` now. The returned future collects their outputs.
fn spawn_all<F, I>(node: &Node, futures: I) -> impl Future<Output = Vec<F::Output>> + use<F, I>
where
    F: Future<Output: Send + 'static> + Send + 'static,
    I: Iterator<Item = F>,
{
    join_all(futures.map(|future| node.runtime().spawn(future).map(|it| it.expect("it has run"))))
}

#[track_caller]
fn assert_all_ok<T>(results: Vec<Result<T, Status>>) {
    let count = results.len();
    let failed: Vec<Status> = results.into_iter().filter_map(Result::err).collect();
    assert!(failed.is_empty(), "{} of {count} failed: {}", failed.len(), failed[0]);
}

/// Panics unless a call was refused before it was sent, and the error names `setting`.
#[track_caller]
fn assert_refused(status: &Status, setting: &str) {
    let is_refused = status.code == Code::Overloaded && status.never_sent();
    assert!(is_refused && status.message.contains(setting), "{status}");
}
