//! A program ends when its `main` returns, also while its tasks repeat operations of extensions.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use chinwag::{Consistency, Node};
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
            store: node.add_extension(StoreExtension::new(MemoryStorage::new())).await?,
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
                // These do not wait on a running node.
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

#[test]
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
