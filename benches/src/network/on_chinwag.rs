//! chinwag's side of the measurements.

use std::time::Duration;

use chinwag::protocol::rpc;
use chinwag_share::{Item, TopicsExtension};
use chinwag_tokio::select::PowerOfTwo;
use chinwag_tokio::{Bytes, Code, Config, Node, Outgoing, Raw, Status, message, service};

use super::path::{Buffers, Ends};
use super::{Arrivals, CHUNK_LEN, Case, Health, MEMBERS, ROUND_TRIP, percent_bad, small_call_time};

const JOIN_TIMEOUT: Duration = Duration::from_mins(1);

#[derive(Clone, Copy)]
pub(crate) enum Traffic {
    Stream,
    Topic,
    OneWay,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Selector {
    Default,
    PowerOfTwo,
}

/// The setting of `Builder::limit_unsent_bytes`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unsent {
    Limited,
    Unlimited,
}

struct Far(Raw, Arrivals);

#[service(name = "far")]
impl Far {
    #[method(name = "download")]
    async fn download(&self, mut chunks: Outgoing<Raw>) -> Result<(), Status> {
        loop {
            chunks.send(&self.0).await?;
        }
    }

    #[method(name = "upload")]
    async fn upload(&self, _: Bytes) {}

    /// Blocks its thread for `busy_ms` at a time, until its caller has gone.
    #[method(name = "compute", long)]
    async fn compute(&self, busy_ms: u64) {
        loop {
            #[expect(clippy::disallowed_methods, reason = "it leaves the CPU to the other host")]
            std::thread::sleep(Duration::from_millis(busy_ms));
            tokio::task::yield_now().await;
        }
    }

    #[method(name = "note", one_way)]
    async fn note(&self, _: Bytes) {
        self.1.count_one();
    }
}

#[message]
struct Row {
    is_found: bool,
}

struct Member(Health);

#[service(name = "member")]
impl Member {
    #[method(name = "work")]
    async fn work(&self) -> Result<(), Status> {
        self.0.work().await.then_some(()).ok_or_else(|| Status::new(Code::Internal, "sick"))
    }

    #[method(name = "fetch")]
    async fn fetch(&self) -> Row {
        Row { is_found: self.0.work().await }
    }
}

/// Returns how many chunks or messages of `len` bytes arrive in one round trip.
pub(crate) async fn far(ends: Ends, traffic: Traffic, len: usize, time: Duration) -> f64 {
    let [here, there] = join(&ends, Unsent::Limited).await;
    let (body, arrivals) = (Raw::from(vec![7; len]), Arrivals::default());
    there.add_service(Far(body.clone(), arrivals.clone())).expect("added");
    let (client, counted) = (FarClient(here.client(1).without_timeout()), arrivals.clone());
    match traffic {
        Traffic::Stream => _ = tokio::spawn(download(client, counted)),
        Traffic::Topic => {
            let publisher = there.add_extension(TopicsExtension::new()).await.expect("added");
            let topics = here.add_extension(TopicsExtension::new()).await.expect("added");
            let mut news = topics.subscribe::<Raw>("news").await.expect("subscribed");
            tokio::spawn(async move { while publisher.publish("news", &body).await.is_ok() {} });
            tokio::spawn(async move {
                while let Some(Item::Message { .. }) = news.next().await {
                    counted.count_one();
                }
            });
        }
        Traffic::OneWay => {
            tokio::spawn(async move { while client.note(&body).await.is_ok() {} });
        }
    }
    arrivals.per_round_trip(time).await
}

/// Returns the chunks a second of a stream whose sender is busy for `busy_ms` at a time.
pub(crate) async fn beside_handlers(
    ends: Ends,
    unsent: Unsent,
    busy_ms: u64,
    time: Duration,
) -> f64 {
    let [here, there] = join(&ends, unsent).await;
    there.add_service(Far(vec![7; CHUNK_LEN].into(), Arrivals::default())).expect("added");
    let client = FarClient(here.client(1).without_timeout());
    let arrivals = Arrivals::default();
    tokio::spawn(download(client.clone(), arrivals.clone()));
    if busy_ms > 0 {
        tokio::spawn(async move { client.compute(busy_ms).await.is_ok() });
    }
    arrivals.per_round_trip(time).await / ROUND_TRIP.as_secs_f64()
}

async fn download(client: FarClient, arrivals: Arrivals) {
    let mut call = client.download().await.expect("it opens");
    while let Some(Ok(_)) = call.next().await {
        arrivals.count_one();
    }
}

/// Returns the milliseconds of a small call beside `callers` that make large ones.
pub(crate) async fn beside_bulk(ends: Ends, unsent: Unsent, callers: usize, time: Duration) -> f64 {
    let [here, there] = join(&ends, unsent).await;
    there.add_service(Far(Raw(Bytes::new()), Arrivals::default())).expect("added");
    let upload = move |body| {
        let client = FarClient(here.client(1));
        async move { client.upload(&Raw(body)).await.is_ok() }
    };
    small_call_time(callers, time, upload).await
}

/// Starts node 2 on the near host and node 1 on the far one, and returns them in that order.
async fn join(ends: &Ends, unsent: Unsent) -> [Node; 2] {
    let builder = |id, addr| {
        let mut rpc = rpc::Config::default();
        if ends.buffers == Buffers::Tuned {
            rpc.stream_window_max = 16 << 20;
            rpc.stream_pool_max = 64 << 20;
        }
        let builder = Node::builder(id, addr).cluster("bench").seeds([ends.far.to_string()]);
        let builder = builder.insecure();
        builder.config(Config::wan()).rpc(rpc).limit_unsent_bytes(unsent == Unsent::Limited)
    };
    let far = builder(1, ends.far);
    let there = ends.on_far_host(async { far.start().await }).await.expect("it starts");
    let here = builder(2, ends.near).start().await.expect("it starts");
    for node in [&here, &there] {
        node.wait_for(|view| view.live() == 2, JOIN_TIMEOUT).await.expect("they join");
    }
    [here, there]
}

/// Returns the percentage of bad calls in this `case`.
pub(crate) async fn sick(case: Case, selector: Selector, time: Duration) -> f64 {
    let builder = |id| Node::builder(id, ([127, 0, 0, 1], 0).into());
    let caller = builder(MEMBERS + 1).start().await.expect("it starts");
    let mut members = Vec::new();
    for id in 1..=MEMBERS {
        let node = builder(id).seeds([caller.local_addr().to_string()]).start().await;
        let node = node.expect("it starts");
        node.add_service(Member(case.health_of(id))).expect("added");
        members.push(node);
    }
    caller.wait_for(|view| view.live() > members.len(), JOIN_TIMEOUT).await.expect("they join");
    if selector == Selector::PowerOfTwo {
        caller.set_selector(PowerOfTwo::new(0));
    }
    let call = || {
        let client = MemberClient(caller.balanced());
        async move {
            match case {
                Case::Slow | Case::Failing => client.work().await.is_ok(),
                Case::SlowAmongQuick => client.fetch().await.is_ok_and(|row| row.is_found),
            }
        }
    };
    percent_bad(time, call).await
}
