//! chinwag's side of both measurements.

use std::time::Duration;

use chinwag_share::{Item, TopicsExtension};
use chinwag_tokio::{
    Bytes, Code, Config, Node, Outgoing, Planes, PowerOfTwo, Raw, Status, message, service,
};

use crate::relay::Relay;
use crate::{Arrivals, Case, Health, MEMBERS, percent_bad};

const JOIN_TIMEOUT: Duration = Duration::from_secs(60);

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

struct Far(Raw, Arrivals);

#[service(name = "far")]
impl Far {
    #[method(name = "download")]
    async fn download(&self, mut chunks: Outgoing<Raw>) -> Result<(), Status> {
        loop {
            chunks.send(&self.0).await?;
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
pub(crate) async fn far(traffic: Traffic, len: usize, time: Duration) -> f64 {
    let there = behind_relay(1, None).await;
    let here = behind_relay(2, Some(&there)).await;
    for node in [&here, &there] {
        node.wait_for(|view| view.live() == 2, JOIN_TIMEOUT).await.expect("they join");
    }
    let (body, arrivals) = (Raw::from(vec![7; len]), Arrivals::default());
    there.add_service(Far(body.clone(), arrivals.clone())).expect("added");
    let (client, counted) = (FarClient(here.client(1).without_timeout()), arrivals.clone());
    match traffic {
        Traffic::Stream => {
            let mut call = client.download().await.expect("it opens");
            tokio::spawn(async move {
                while let Some(Ok(_)) = call.next().await {
                    counted.count_one();
                }
            });
        }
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

/// Starts a node that others reach only through a relay, which carries no datagrams.
async fn behind_relay(id: u64, seed: Option<&Node>) -> Node {
    let (relay, addr) = Relay::bind().await;
    let node = Node::builder(id, (addr.ip(), 0).into())
        .advertise(addr)
        .config(Config { planes: Planes::StreamOnly, ..Config::wan() })
        .seeds(seed.map(|seed| seed.advertised_addr().to_string()));
    let node = node.start().await.expect("it starts");
    tokio::spawn(relay.forward_to(node.local_addr()));
    node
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
