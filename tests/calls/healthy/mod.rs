//! A cluster without faults does ordinary work about as fast as its links allow.
//!
//! A seed draws a [`Plan`]: a link, and bursts of one kind of work from node 1. Nothing may fail,
//! and each burst must end within 1.5 times its [ideal time](Plan::ideal).
//!
//! The work is calls, messages, streams, topics, puts, Raft's writes or snapshots. A burst's bytes
//! ideally move at the link's rate, or at 4 MiB a round trip if that is less. The ideal time adds
//! twelve round trips to that. The ideal time is longer if the callers wait for each answer. Such
//! a caller sends at most 50 requests in a burst.

mod plan;
mod raft;
mod sink;

use std::time::Duration;

use chinwag::protocol::rpc::Priority;
use chinwag::{Code, Config, Consistency, Node, Raw, Status};
use chinwag_share::{Item, TopicsExtension};
use chinwag_sim::fault::Quality;
use chinwag_sim::{World, check, millis, secs};
use chinwag_store::{MemoryStorage, Store, StoreExtension};
use chinwag_tests::seeds;
use futures_util::future::try_join_all;

use self::plan::{Handling, MBIT, Plan, Work};
use self::sink::{Sink, SinkClient};
use crate::worker::{KIB, MIB, zeros};
use crate::{FAR, spawn_all};

/// Three nodes, and the service that they share. For puts, a fourth one has no store.
struct Run {
    world: World,
    plan: Plan,
    nodes: Vec<Node>,
    sink: Sink,
}

impl Run {
    async fn start(world: World, plan: Plan) -> Self {
        let sink = Sink::new(plan);
        let served = sink.clone();
        let boot = move |node: &Node| node.add_service(served.clone());
        let count = if plan.work == Work::Puts { 4 } else { 3 };
        let nodes = world.cluster_with(count, Config::lan(), |builder, _| builder, boot).await;

        let bandwidth = Some(u32::try_from(plan.rate).expect("1 Gbit/s at most"));
        let delay = plan.round_trip / 2;
        world.now_goes_wrong().links(Quality { bandwidth, delay, ..Quality::default() });
        Self { world, plan, nodes, sink }
    }

    async fn work(&self) {
        match self.plan.work {
            Work::Calls => self.calls().await,
            Work::Messages => self.messages().await,
            Work::Upload => self.uploads().await,
            Work::Download => self.downloads().await,
            Work::Topic => self.topic().await,
            Work::Puts => self.puts().await,
            Work::Writes => self.writes().await,
            Work::Snapshot => self.snapshots().await,
        }
    }

    /// Runs the plan's bursts. In each, every caller runs one future of `caller` as a task of
    /// `node`. A burst ends when they have ended, and all their bodies have reached the sink.
    async fn bursts<F>(&self, node: &Node, caller: impl Fn(Sink) -> F)
    where
        F: Future<Output = Result<(), Status>> + Send + 'static,
    {
        for burst in 0..self.plan.bursts {
            self.world.run_for(self.plan.gap).await;

            if self.plan.work == Work::Puts {
                // An entry that is not the store's must not start an exchange.
                node.set_metadata_entry("burst", &burst.to_string()).expect("it fits");
            }

            let began = self.world.now();
            let callers = (0..self.plan.callers).map(|_| caller(self.sink.clone()));
            for result in spawn_all(node, callers).await {
                result.unwrap_or_else(|status| panic!("{status}, in {:?}", self.plan));
            }
            let arrived = node.runtime().timeout(FAR, self.sink.burst_arrived()).await;
            assert!(arrived.is_ok(), "bodies are missing, in {:?}", self.plan);

            self.assert_in_time(burst, self.world.now() - began);
        }
    }

    fn assert_in_time(&self, burst: u32, took: Duration) {
        let ratio = took.div_duration_f64(self.plan.ideal());
        let plan = self.plan;
        assert!(ratio <= 1.5, "burst {burst} took {took:?}, {ratio:.2} times the ideal: {plan:?}");
    }

    fn client(&self) -> SinkClient<chinwag::Client<Sink>> {
        let client = self.nodes[0].client(2).timeout(FAR);
        match self.plan.priority {
            Priority::Normal => SinkClient(client),
            Priority::Background => SinkClient(client.background()),
        }
    }

    async fn calls(&self) {
        let plan = self.plan;
        let caller = |_| {
            let client = self.client();
            async move {
                for _ in 0..plan.rounds() {
                    client.call(&zeros(plan.len)).await?;
                }
                Ok(())
            }
        };
        self.bursts(&self.nodes[0], caller).await;
    }

    async fn messages(&self) {
        let plan = self.plan;
        let caller = |_| {
            let mut client = SinkClient(self.client().0.sender());
            async move {
                for _ in 0..plan.rounds() {
                    client.message(&zeros(plan.len)).await?;
                }
                client.0.flush().await
            }
        };
        self.bursts(&self.nodes[0], caller).await;
    }

    async fn uploads(&self) {
        let returns_early = self.plan.handling == Handling::SpawnStream;
        let caller = |sink: Sink| {
            let client = self.client();
            async move {
                let send = async |chunks: &mut _| sink.send_chunks(chunks).await;
                match sink.upload_with(&client, send).await {
                    Err(status) if returns_early && status.code == Code::Cancelled => Ok(()),
                    result => result,
                }
            }
        };
        self.bursts(&self.nodes[0], caller).await;
    }

    async fn downloads(&self) {
        let caller = |sink: Sink| {
            let client = self.client();
            let runtime = self.nodes[0].runtime();
            async move {
                let take = |chunk| {
                    sink.take(chunk);
                    Ok(())
                };
                match sink.has_large_chunks() {
                    true => sink.read_all(&runtime, client.download_large().await?, take).await,
                    false => sink.read_all(&runtime, client.download().await?, take).await,
                }
            }
        };
        self.bursts(&self.nodes[0], caller).await;
    }

    async fn topic(&self) {
        let publisher = self.nodes[0].add_extension(TopicsExtension::new()).await.expect("added");
        let subscriber = self.nodes[1].add_extension(TopicsExtension::new()).await.expect("added");
        let mut news = subscriber.subscribe::<Raw>("news").await.expect("subscribed");
        publisher.ready().await.expect("it knows the subscription");

        let sink = self.sink.clone();
        self.nodes[1].spawn(async move {
            while let Some(item) = news.next().await {
                match item {
                    Item::Message { body, .. } => sink.take(body),
                    Item::Gap { reason, .. } => panic!("a gap: {reason}"),
                }
            }
        });

        let plan = self.plan;
        let caller = |_| {
            let publisher = publisher.clone();
            async move {
                for _ in 0..plan.rounds() {
                    publisher.publish("news", &zeros(plan.len)).await.expect("published");
                }
                Ok(())
            }
        };
        self.bursts(&self.nodes[0], caller).await;
    }

    async fn puts(&self) {
        let interval = if self.plan.has_exchanges { secs(10) } else { secs(3_600) };
        let store = || {
            StoreExtension::new(MemoryStorage::new())
                .replicas_at_least(1)
                .timeout(secs(60))
                .exchange_interval(interval)
        };
        let adding = self.nodes[..3].iter().map(|node| node.add_extension(store()));
        let stores = try_join_all(adding).await.expect("added");
        for node in &self.nodes {
            node.ready(FAR).await.expect("the replicas have met");
        }
        // The exchanges that the founding has made due end in this time.
        self.world.run_for(secs(5)).await;

        let plan = self.plan;
        let callers = std::cell::Cell::new(0);
        let caller = |sink: Sink| {
            let keyspace = stores[0].keyspace("values").expect("a name");
            let number = callers.replace(callers.get() + 1);
            async move {
                for round in 0..plan.rounds() {
                    let value = zeros(plan.len).0;
                    let key = format!("{number}/{round}");
                    keyspace.put(key, value.clone(), Consistency::All).await?;
                    sink.take(value);
                }
                Ok(())
            }
        };
        self.bursts(&self.nodes[0], caller).await;

        let copied = stores.iter().map(Store::stats).map(|stats| stats.fetched + stats.pushed);
        let copied: u64 = copied.sum();
        assert!(plan.has_exchanges || copied == 0, "{copied} values were copied twice: {plan:?}");
    }
}

fn check_drawn(work: Work) {
    check(seeds!(quick: 2, whole: 24), move |world| async move {
        let plan = Plan::draw(work, world.seed());
        Run::start(world, plan).await.work().await;
    });
}

#[test]
#[ignore = "slow"]
fn drawn_calls_fill_the_link() {
    check_drawn(Work::Calls);
}

#[test]
#[ignore = "slow"]
fn drawn_messages_fill_the_link() {
    check_drawn(Work::Messages);
}

#[test]
#[ignore = "slow"]
fn drawn_uploads_fill_the_link() {
    check_drawn(Work::Upload);
}

#[test]
#[ignore = "slow"]
fn drawn_downloads_fill_the_link() {
    check_drawn(Work::Download);
}

#[test]
#[ignore = "slow"]
fn drawn_topics_fill_the_link() {
    check_drawn(Work::Topic);
}

#[test]
#[ignore = "slow"]
fn drawn_puts_fill_the_link() {
    check_drawn(Work::Puts);
}

#[test]
#[ignore = "slow"]
fn drawn_writes_fill_the_link() {
    check_drawn(Work::Writes);
}

#[test]
#[ignore = "slow"]
fn drawn_snapshots_fill_the_link() {
    check_drawn(Work::Snapshot);
}

/// Runs one burst of one caller, on a link with `mbit` Mbit/s.
fn check_one_burst(work: Work, len: usize, mbit: usize, round_trip_ms: u64) {
    let plan = Plan {
        work,
        handling: Handling::Read,
        len,
        callers: 1,
        rate: mbit * MBIT,
        round_trip: millis(round_trip_ms),
        gap: secs(1),
        bursts: 1,
        priority: Priority::Normal,
        has_exchanges: false,
    };
    check(0..1, move |world| async move { Run::start(world, plan).await.work().await });
}

/// §5.12.6.
#[test]
#[ignore = "slow"]
fn one_stream_fills_the_link_whatever_its_chunks() {
    for len in [16 * KIB, 32 * KIB, 64 * KIB, 128 * KIB, 256 * KIB, MIB] {
        for (mbit, round_trip_ms) in [(20, 50), (100, 40), (100, 150), (1_000, 10)] {
            check_one_burst(Work::Upload, len, mbit, round_trip_ms);
        }
    }
    check_one_burst(Work::Download, 64 * KIB, 100, 150);
    check_one_burst(Work::Download, 100, 20, 40);
}

#[test]
#[ignore = "slow"]
fn a_snapshot_of_12_mb_fills_a_far_link() {
    check_one_burst(Work::Snapshot, MIB, 32, 150);
}
