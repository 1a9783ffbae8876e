//! A program ends when its `main` returns, also while its tasks repeat operations that are ready
//! at once.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use chinwag::{Consistency, Guest, Incoming, Node, Outgoing, service};
use chinwag_conformance::Watchdog;
use chinwag_conformance::probe::{Hang, PATIENCE, Probe};
use chinwag_conformance::tools::poll_and_drop;
use chinwag_leases::{Leases, Slots};
use chinwag_share::{Registry, RegistryExtension, Topics, TopicsExtension};
use chinwag_sim::check;
use chinwag_store::{MemoryStorage, Store, StoreExtension};

#[derive(Clone)]
struct Handles {
    store: Store,
    leases: Leases,
    slots: Slots,
    registry: Registry,
    topics: Topics,
}

/// The number of operations that [`Handles::repeat`] has.
const OPERATIONS: usize = 14;

impl Handles {
    async fn add_to(node: Node) -> Result<Self, Box<dyn std::error::Error + Send + Sync>> {
        let leases = node.add_extension(Leases::voters([1, 2, 3])).await?;
        Ok(Self {
            store: node
                .add_extension(StoreExtension::new(MemoryStorage::new()).replicas_at_least(1))
                .await?,
            slots: leases.spread("slots", 4)?,
            leases,
            registry: node.add_extension(RegistryExtension::new()).await?,
            topics: node.add_extension(TopicsExtension::new()).await?,
        })
    }

    /// Repeats one operation `rounds` times, and ignores its results.
    async fn repeat(self, operation: usize, rounds: usize) {
        let Self { store, leases, slots, registry, topics } = self;
        let keyspace = store.keyspace("k").expect("a good name");
        let (mut watcher, mut changes) = (keyspace.watch(""), registry.watch(""));
        for _ in 0..rounds {
            match operation {
                0 => _ = watcher.next().await,
                1 => _ = changes.next().await,
                2 => _ = slots.next().await,
                3 => _ = slots.client::<Probe>("key").call(&Hang).await,
                4 => _ = keyspace.put("key", "value", Consistency::All).await,
                5 => _ = keyspace.get("key", Consistency::All).await,
                6 => _ = topics.publish("topic", &7_u64).await,
                7 => _ = leases.ready().await,
                8 => {
                    if let Ok(mut subscription) = topics.subscribe::<u64>("silent").await {
                        subscription.next().await;
                    }
                }
                // The remaining operations return at once while the node runs.
                9 => _ = keyspace.scan(.., 1).await,
                10 => _ = registry.flush().await,
                11 => _ = topics.ready().await,
                12 => _ = store.forget(9).await,
                _ => _ = store.retire().await,
            }
        }
    }
}

#[test]
fn every_operation_of_an_extension_yields_after_its_node_has_ended() {
    check(0..1, |world| async move {
        let (nodes, handles) = world.cluster_of(3, Handles::add_to).await;
        let handles = handles.get(0).expect("it runs");
        let mut subscription = handles.topics.subscribe::<u64>("t").await.expect("subscribed");
        world.shut_down(0).await;
        assert!(nodes[0].runtime().has_ended());
        for operation in 0..OPERATIONS {
            let polled = poll_and_drop(handles.clone().repeat(operation, 10_000));
            assert!(polled.is_pending(), "operation {operation} never yields");
        }
        let read = async {
            for _ in 0..10_000 {
                subscription.next().await;
            }
        };
        assert!(poll_and_drop(read).is_pending(), "a subscription never yields");
    });
}

/// Ends each stream at once.
struct Brief;

#[service(name = "brief")]
impl Brief {
    #[method(name = "upload")]
    async fn upload(&self, _chunks: Incoming<u8>) {}

    #[method(name = "download")]
    async fn download(&self, _chunks: Outgoing<u8>) {}
}

/// Checks that a loop of `operation` yields again and again.
#[track_caller]
fn assert_yields(mut operation: impl AsyncFnMut()) {
    let mut looping = pin!(async {
        for _ in 0..2_000 {
            operation().await;
        }
    });
    for _ in 0..10 {
        assert!(poll_and_drop(looping.as_mut()).is_pending(), "the loop does not yield");
    }
}

#[test]
fn every_operation_of_a_node_that_is_ready_at_once_yields() {
    check(0..1, |world| async move {
        let nodes = world.cluster(2, |node: &Node| node.add_service(Brief)).await;
        let (node, runtime) = (&nodes[0], nodes[0].runtime());
        assert_yields(async || _ = node.wait_for(|_| true, PATIENCE).await);
        assert_yields(async || _ = node.wait_for(|_| false, Duration::ZERO).await);
        assert_yields(async || node.sleep(Duration::ZERO).await);
        let mut expired = runtime.sleep(Duration::ZERO);
        assert_yields(async || (&mut expired).await);
        let strangers = node.fan_out::<Probe>([8, 9]);
        assert_yields(async || _ = strangers.first_and_cancel_rest(0, &Hang).await);
        assert_yields(async || {
            _ = strangers.request::<Hang>(&Hang).begin().expect("encoded").next().await;
        });
        assert_yields(async || {
            let taken = Node::builder(7, node.local_addr()).start_on(world.runtime(0)).await;
            taken.expect_err("the port is in use");
        });
        assert_yields(async || {
            let guest = Guest::builder(["no address"]).connect_on(world.runtime(0)).await;
            guest.expect_err("the seed is malformed");
        });

        let brief = BriefClient(node.client(2));
        let mut upload = brief.upload().await.expect("it opens");
        let mut download = brief.download().await.expect("it opens");
        assert!(download.next().await.is_none());
        world.shut_down(0).await;
        assert_yields(async || _ = upload.send(&7).await);
        assert_yields(async || _ = upload.next().await);
        assert_yields(async || _ = download.next().await);
        assert_yields(async || download.replaced().await);
        assert_yields(async || node.leaving().await);
        assert_yields(async || _ = node.leave().await);
        assert_yields(async || node.shutdown().await);
        assert_yields(async || _ = runtime.spawn(async {}).await);
        assert_yields(async || _ = node.add_extension(TopicsExtension::new()).await);
    });
}

#[test]
#[ignore = "slow"]
fn a_program_on_tokio_ends_while_its_tasks_use_extensions() {
    let _watchdog = Watchdog::start();
    for _ in 0..3 {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
        runtime.expect("a runtime").block_on(async {
            let (begun, mut seeds) = (Arc::new(AtomicUsize::new(0)), Vec::new());
            for id in 1..=3 {
                let builder = chinwag_tokio::Node::builder(id, ([127, 0, 0, 1], 0).into());
                let node = builder.seeds(seeds.clone()).start().await.expect("it starts");
                seeds.push(node.local_addr().to_string());
                node.wait_for(|view| view.live() == seeds.len(), PATIENCE).await.expect("joined");
                let handles = Handles::add_to(Node::clone(&node)).await.expect("added");
                for operation in 0..=8 {
                    let (node, begun) = (node.clone(), begun.clone());
                    let looping = handles.clone().repeat(operation, usize::MAX);
                    tokio::spawn(async move {
                        let _running = node;
                        begun.fetch_add(1, Ordering::SeqCst);
                        looping.await;
                    });
                }
            }
            while begun.load(Ordering::SeqCst) < 27 {
                tokio::task::yield_now().await;
            }
        });
    }
}
