//! Calls, streams and one-way messages.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use chinwag_tokio::{Incoming, Node, Outgoing, Raw, Status, View, message, service};
use futures_util::future::try_join_all;
use metrics::{Counter, Gauge, Histogram, HistogramFn, Key, KeyName, Metadata, SharedString, Unit};

use crate::trial::{Meter, Outcome, PATIENCE, Trial, cluster, each, spawn_all, until};

/// The chunks of each stream, in the cases that have many streams.
const CHUNKS: usize = 10;

#[message(name = "echo", reply = Echo)]
struct Echo(Vec<String>);

#[message(name = "note")]
struct Note(u64);

#[message(name = "upload", reply = u64, incoming = Raw)]
struct Upload;

struct Server;

#[service(name = "growth")]
impl Server {
    async fn echo(&self, echo: View<Echo>) -> Result<Echo, Status> {
        let echo = echo.into_owned()?;
        futures_lite::future::yield_now().await;
        Ok(echo)
    }

    #[method(one_way)]
    async fn note(&self, _: View<Note>) {}

    async fn upload(&self, _: View<Upload>, mut chunks: Incoming<Raw>) -> Result<u64, Status> {
        let mut count = 0;
        while let Some(chunk) = chunks.next().await {
            chunk?;
            count += 1;
        }
        Ok(count)
    }

    #[method(name = "listen", subscription)]
    async fn listen(&self, line: String, mut lines: Outgoing<String>) -> Result<(), Status> {
        for _ in 0..CHUNKS {
            lines.send(&line).await?;
        }
        std::future::pending().await
    }
}

struct Shop;

#[service(name = "shop")]
impl Shop {
    #[method(name = "buy", needs = ["stock"])]
    async fn buy(&self, count: u64) -> u64 {
        count
    }
}

/// Starts a caller, which is the first node, and connects it to `count` servers.
async fn start(count: usize) -> Outcome<Vec<Node>> {
    let nodes = cluster(1 + count).await?;
    for server in &nodes[1..] {
        server.add_service(Server)?;
        ServerClient(nodes[0].client(server.id())).echo(&Echo(Vec::new())).await?;
    }
    Ok(nodes)
}

fn client(nodes: &[Node]) -> ServerClient {
    ServerClient(nodes[0].client(nodes[1].id()).without_timeout())
}

pub(crate) async fn at_once(trial: &Trial) -> Outcome {
    let nodes = start(1).await?;
    let keys = trial.keys(trial.size);

    let meter = Meter::start();
    let calls = keys.into_iter().map(|key| {
        let client = client(&nodes);
        async move { Ok(client.echo(&Echo(vec![key])).await?) }
    });
    spawn_all(calls).await?;
    Ok(meter.stop())
}

pub(crate) async fn balance(trial: &Trial) -> Outcome {
    echo_balanced(trial.size, 2_000, &Echo(trial.keys(1))).await
}

pub(crate) async fn decode(trial: &Trial) -> Outcome {
    echo_balanced(4, 200, &Echo(trial.keys(trial.size / 16))).await
}

async fn echo_balanced(servers: usize, calls: usize, echo: &Echo) -> Outcome {
    let nodes = start(servers).await?;
    let client = ServerClient(nodes[0].balanced());

    let meter = Meter::start();
    each(0..calls, |_| async { Ok::<_, Status>(client.echo(echo).await?.into_owned()?) }).await?;
    Ok(meter.stop())
}

pub(crate) async fn need(trial: &Trial) -> Outcome {
    let nodes = start(4).await?;
    let mut conditions = Vec::new();
    for server in &nodes[1..] {
        for name in trial.keys(trial.size - 1).into_iter().chain(["stock".into()]) {
            conditions.push(server.condition(name));
        }
    }
    conditions.iter().for_each(|condition| condition.set_ready());

    buy_balanced(&nodes).await
}

pub(crate) async fn find_ready(trial: &Trial) -> Outcome {
    let nodes = start(trial.size).await?;
    let conditions = Vec::from_iter(nodes[1..].iter().map(|server| server.condition("stock")));
    conditions[trial.rng().index(trial.size)].set_ready();

    buy_balanced(&nodes).await
}

async fn buy_balanced(nodes: &[Node]) -> Outcome {
    for server in &nodes[1..] {
        server.add_service(Shop)?;
    }
    let client = ShopClient(nodes[0].balanced());
    // The caller has yet to learn which members serve it.
    while client.buy(0).await.is_err() {
        tokio::task::yield_now().await;
    }

    let meter = Meter::start();
    each(0..2_000, |count| client.buy(count)).await?;
    Ok(meter.stop())
}

pub(crate) async fn record_metrics(trial: &Trial) -> Outcome {
    let nodes = start(1).await?;
    let client = client(&nodes);
    let echo = Echo(trial.keys(1));
    each(0..trial.size, |_| client.echo(&echo)).await?;
    let samples = Arc::new(Samples::default());
    metrics::set_global_recorder(Recorder(samples.clone()))?;

    let meter = Meter::start();
    nodes[0].record_metrics(PATIENCE);
    until(|| samples.0.load(Ordering::Relaxed) >= trial.size).await;
    Ok(meter.stop())
}

pub(crate) async fn upload(trial: &Trial) -> Outcome {
    let nodes = start(1).await?;

    let meter = Meter::start();
    send_chunks(client(&nodes), trial.size).await?;
    Ok(meter.stop())
}

pub(crate) async fn upload_at_once(trial: &Trial) -> Outcome {
    let nodes = start(1).await?;

    let meter = Meter::start();
    spawn_all((0..trial.size).map(|_| send_chunks(client(&nodes), CHUNKS))).await?;
    Ok(meter.stop())
}

async fn send_chunks(client: ServerClient, count: usize) -> Outcome<()> {
    let chunk = Raw::from(vec![7; 1_000]);
    let mut upload = client.upload(&Upload).await?;
    for _ in 0..count {
        upload.send(&chunk).await?;
    }
    assert_eq!(*upload.reply().await?.body, count as u64);
    Ok(())
}

pub(crate) async fn subscribe(trial: &Trial) -> Outcome {
    let nodes = start(1).await?;
    let client = client(&nodes);
    let lines = trial.keys(trial.size);

    let meter = Meter::start();
    let mut subscriptions = try_join_all(lines.into_iter().map(|line| client.listen(line))).await?;
    for subscription in &mut subscriptions {
        for _ in 0..CHUNKS {
            subscription.next().await.ok_or("the subscription has ended")??;
        }
    }
    drop(subscriptions);
    Ok(meter.stop())
}

pub(crate) async fn send(trial: &Trial) -> Outcome {
    let nodes = start(1).await?;
    let numbers = trial.numbers(trial.size);

    let meter = Meter::start();
    send_notes(client(&nodes), numbers).await?;
    Ok(meter.stop())
}

pub(crate) async fn send_at_once(trial: &Trial) -> Outcome {
    let nodes = start(1).await?;
    let numbers = trial.numbers(trial.size);

    let meter = Meter::start();
    spawn_all(numbers.into_iter().map(|number| send_notes(client(&nodes), vec![number]))).await?;
    Ok(meter.stop())
}

pub(crate) async fn flush_in_turn(trial: &Trial) -> Outcome {
    let nodes = start(1).await?;
    let client = client(&nodes);
    let numbers = trial.numbers(trial.size);

    let meter = Meter::start();
    let mut senders = Vec::new();
    for number in numbers {
        let mut sender = client.0.sender();
        sender.send(&Note(number)).await?;
        sender.flush().await?;
        senders.push(sender);
    }
    Ok(meter.stop())
}

async fn send_notes(client: ServerClient, numbers: Vec<u64>) -> Outcome<()> {
    let mut sender = client.0.sender();
    for number in numbers {
        sender.send(&Note(number)).await?;
    }
    Ok(sender.flush().await?)
}

/// A recorder that only counts the samples of histograms.
struct Recorder(Arc<Samples>);

#[derive(Default)]
struct Samples(AtomicUsize);

impl HistogramFn for Samples {
    fn record(&self, _: f64) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

impl metrics::Recorder for Recorder {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, _: &Key, _: &Metadata<'_>) -> Counter {
        Counter::noop()
    }

    fn register_gauge(&self, _: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::noop()
    }

    fn register_histogram(&self, _: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::from_arc(self.0.clone())
    }
}
