//! Tests of the limit on TCP's backoff. They check the kernel's wait between retransmissions, and
//! only print the time that recovery takes, because a busy host can lengthen it.

use std::assert_matches;
use std::time::Duration;

use chinwag::client::StreamCall;
use chinwag::protocol::rpc;
use chinwag::share::{Item, RegistryExtension, TopicsExtension};
use chinwag::tokio::Node;
use chinwag::{Config, Incoming, Raw, Status, View, message, service};
use chinwag_agent::runtime::Kind;
use chinwag_hosts::{Line, run};
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use super::stories::{CUT, all_reach_all};
use super::{Network, listen};
use crate::common::{Cluster, PATIENCE, ask, within};

const POLL_EVERY: Duration = Duration::from_millis(50);

/// The length of an outage. With a capped backoff, the kernel would use up its default number of
/// retransmissions after 15 s, and close the connection.
const LONG: Duration = Duration::from_secs(20);

#[message(name = "upload", reply = Vec<u8>, incoming = Raw)]
struct Upload;

struct Sink;

#[service(name = "sink")]
impl Sink {
    /// Returns the first byte of each chunk.
    async fn upload(&self, _: View<Upload>, mut chunks: Incoming<Raw>) -> Result<Vec<u8>, Status> {
        let mut numbers = Vec::new();
        while let Some(chunk) = chunks.next().await {
            numbers.push(chunk?[0]);
        }
        Ok(numbers)
    }
}

/// A node on its own thread, in a host's network namespace. The thread ends when this is dropped.
struct Hosted {
    node: Node,
    runtime: Handle,
    _stop: oneshot::Sender<()>,
}

impl Hosted {
    #[expect(clippy::disallowed_methods, reason = "a thread enters the namespace")]
    async fn start(network: &Network, at: u8) -> Self {
        let enter_host = network.thread_entry(usize::from(at - 1));
        let (report, started) = oneshot::channel();
        let serve = async move {
            // With the default, a node itself ends a connection that is silent for 15 s.
            let rpc = rpc::Config { keepalive_timeout: PATIENCE, ..rpc::Config::default() };
            let node = Node::builder(u64::from(at), listen(at).parse().expect("an address"));
            let node = node.cluster("backoff").seeds([listen(1)]).config(Config::wan()).rpc(rpc);
            let node = node.insecure().start().await.expect("it starts");
            node.add_service(Sink).expect("it is new");
            let (stop, stopped) = oneshot::channel();
            _ = report.send(Self { node, runtime: Handle::current(), _stop: stop });
            _ = stopped.await;
        };
        std::thread::spawn(move || {
            enter_host();
            Builder::new_current_thread().enable_all().build().expect("a runtime").block_on(serve);
        });
        started.await.expect("it starts")
    }
}

/// Starts nodes on the hosts 1 and 2, and opens a stream from the first to the second.
async fn pair(network: &Network) -> ([Hosted; 2], StreamCall<Upload>) {
    let nodes = [Hosted::start(network, 1).await, Hosted::start(network, 2).await];
    for Hosted { node, .. } in &nodes {
        node.wait_for(|view| view.live() == 2, PATIENCE).await.expect("they join");
    }
    let client = SinkClient(nodes[0].node.client(2).without_timeout());
    // This call ends only when the connection is open.
    assert_arrived(client.upload(&Upload).await.expect("it opens"), 0).await;
    (nodes, client.upload(&Upload).await.expect("it opens"))
}

/// Ends the stream, and checks that the chunks from 0 to below `count` have arrived in order.
async fn assert_arrived(mut stream: StreamCall<Upload>, count: u8) {
    stream.finish();
    let reply = within("the stream ends", async { Ok(stream.reply().await) }).await;
    assert_eq!(reply.expect("the stream has survived").body[..], Vec::from_iter(0..count));
}

/// Returns the hosts, or prints the reason and returns `None` if this system cannot run the tests.
#[expect(clippy::print_stdout, reason = "the line that says what is skipped")]
fn hosts(count: u8) -> Option<Network> {
    if !std::path::Path::new("/proc/sys/net/ipv4/tcp_rto_max_ms").exists() {
        println!("skipped: the limit on TCP's backoff: it needs Linux 6.15");
        return None;
    }
    Network::of(count)
}

/// Waits until `find` accepts the line that `ss` prints for a connection of host `at`.
async fn until_socket<T>(network: &Network, at: u8, find: impl Fn(&str) -> Option<T>) -> T {
    let entry = network.entry(usize::from(at - 1));
    let found = async {
        loop {
            let sockets = run("nsenter", &[&entry, "ss", "-tnioOH", "state", "established"])?;
            if let Some(found) = sockets.lines().find_map(&find) {
                return Ok(found);
            }
            sleep(4 * POLL_EVERY).await;
        }
    };
    within("a connection gets into the expected state", found).await
}

/// Waits until TCP on host `at` has backed off three times, and checks that its retransmission
/// timeout is capped. Uncapped, that timeout would be at least 1.6 s.
async fn assert_backoff_is_limited(network: &Network, at: u8) {
    let wait_ms = until_socket(network, at, |socket| {
        let field = |name| socket.split(' ').find_map(|it| it.strip_prefix(name)?.parse().ok());
        let backoffs: f64 = field("backoff:")?;
        if backoffs >= 3.0 { field("rto:") } else { None }
    });
    let wait_ms = wait_ms.await;
    assert!(wait_ms <= 1_000.0, "host {at} retransmits after {wait_ms} ms");
}

/// Each pair of agents shares one connection, so this covers both dialled and accepted sockets.
#[tokio::test]
#[ignore = "slow"]
async fn each_runtime_limits_the_backoff_at_both_ends() {
    let Some(network) = hosts(6) else { return };
    let check = async |first: u8, runtime| {
        let second = first + 1;
        let mut cluster = Cluster::empty();
        for at in [first, second] {
            cluster.push(network.start_far(at, first, runtime).await);
        }
        cluster.converges().await;
        all_reach_all(&mut cluster).await;
        network.wire.set_between(&[first], &[second], CUT);
        let [one, other] = &mut cluster[..] else { panic!("two agents") };
        let calls = [second, first].map(|to| format!("call {to} hello"));
        tokio::join!(
            ask(one, &calls[0]),
            ask(other, &calls[1]),
            assert_backoff_is_limited(&network, first),
            assert_backoff_is_limited(&network, second),
        );
    };
    tokio::join!(check(1, Kind::Tokio), check(3, Kind::Smol), check(5, Kind::AsyncStd));
}

#[tokio::test]
#[ignore = "slow"]
async fn a_stream_a_topic_and_the_registry_go_on_after_seven_seconds_of_loss() {
    const COUNT: u8 = 70;
    let Some(network) = hosts(2) else { return };
    let ([one, two], mut stream) = pair(&network).await;
    let publisher = one.node.add_extension(TopicsExtension::new()).await.expect("it is new");
    let topics = two.node.add_extension(TopicsExtension::new()).await.expect("it is new");
    let mut news = topics.subscribe::<Raw>("news").await.expect("subscribed");
    let registry = one.node.add_extension(RegistryExtension::new()).await.expect("it is new");
    let copy = two.node.add_extension(RegistryExtension::new()).await.expect("it is new");
    let has_copied = async |text: &str| {
        while copy.get("key").first().and_then(|entry| entry.text()) != Some(text) {
            sleep(POLL_EVERY).await;
        }
    };
    registry.set("key", "before").expect("set");
    let is_set_up = async {
        has_copied("before").await;
        while !topics.missing_publishers().is_empty() || publisher.ready().await.is_err() {
            sleep(POLL_EVERY).await;
        }
        Ok(())
    };
    within("the registry and the topic work", is_set_up).await;

    network.wire.set_between(&[1], &[2], CUT);
    registry.set("key", "during").expect("set");
    let send = async {
        let mut ticks = tokio::time::interval(Duration::from_secs(7) / u32::from(COUNT));
        ticks.tick().await;
        for number in 0..COUNT {
            stream.send(&Raw::from(vec![number])).await.expect("it has credit");
            publisher.publish_now("news", &Raw::from(vec![number])).expect("published");
            ticks.tick().await;
        }
    };
    tokio::join!(send, assert_backoff_is_limited(&network, 1));
    network.wire.set_between(&[1], &[2], Line::default());

    let healed = Instant::now();
    assert_arrived(stream, COUNT).await;
    let have_arrived = async {
        for number in 0..COUNT {
            let item = news.next().await;
            assert_matches!(item, Some(Item::Message { body, .. }) if body[..] == [number]);
        }
        has_copied("during").await;
        Ok(())
    };
    within("the topic and the registry catch up", have_arrived).await;
    println!("all three have caught up {:?} after the heal", healed.elapsed());
}

async fn survive_a_long_cut() {
    let Some(network) = hosts(2) else { return };
    let (_nodes, mut stream) = pair(&network).await;
    network.wire.set_between(&[1], &[2], CUT);
    stream.send(&Raw::from(vec![0])).await.expect("it has credit");
    sleep(LONG).await;
    network.wire.set_between(&[1], &[2], Line::default());
    assert_arrived(stream, 1).await;
}

async fn survive_a_long_pause_with_a_full_window() {
    const COUNT: u8 = 64;
    let Some(network) = hosts(2) else { return };
    // Shrink the kernel's receive buffer, so that it fills before chinwag's flow control stops the
    // sender.
    let limit = "echo 4096 65536 65536 > /proc/sys/net/ipv4/tcp_rmem";
    run("nsenter", &[&network.entry(1), "sh", "-c", limit]).expect("the host is ours");
    let ([_one, two], mut stream) = pair(&network).await;
    let (resume, resumed) = std::sync::mpsc::channel::<()>();
    let (report, paused) = oneshot::channel();
    two.runtime.spawn(async move {
        _ = report.send(());
        // This blocks the node's only thread.
        _ = resumed.recv();
    });
    paused.await.expect("the node runs");
    let send = async {
        for number in 0..COUNT {
            stream.send(&Raw::from(vec![number; 16_000])).await.expect("the stream survives");
        }
        Ok(())
    };
    let pause = async {
        until_socket(&network, 1, |socket| socket.contains("timer:(persist").then_some(())).await;
        sleep(LONG).await;
        drop(resume);
    };
    tokio::join!(within("all chunks are sent", send), pause);
    assert_arrived(stream, COUNT).await;
}

/// The two cases are one test, so that their waits overlap.
#[tokio::test]
#[ignore = "slow"]
async fn a_stream_survives_a_cut_or_a_pause_of_twenty_seconds() {
    tokio::join!(survive_a_long_cut(), survive_a_long_pause_with_a_full_window());
}
