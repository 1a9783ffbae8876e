//! [`Parts`]: the extensions of a node, with counters that live in slots.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chinwag::{Node, NodeRuntime, Status, service};
use chinwag_leases::{Lease, Leases, NotHolder, Slots};
use chinwag_share::{Registry, RegistryExtension, Topics, TopicsExtension};
use chinwag_sim::{millis, secs};
use chinwag_store::{Keyspace, MemoryStorage, Store, StoreExtension};

use super::{Error, Ledger, lock};

/// The topic on which handlers publish the numbers of their requests.
pub const TOPIC: &str = "numbers";

/// The counters of one slot, by their keys.
type Shard = BTreeMap<u64, u64>;

/// The extensions of one node.
#[derive(Clone)]
pub struct Parts {
    /// The store.
    pub store: Store,
    /// The leases.
    pub leases: Leases,
    /// The keyspace that handlers write to.
    pub documents: Keyspace,
    /// The registry, with an entry for each node.
    pub registry: Registry,
    /// The topics.
    pub topics: Topics,
    /// The counters of this node's slots.
    pub counters: Arc<Counters>,
}

/// A service of counters, which are handed over to the next holder of their slot.
pub struct Counters {
    /// The slots over which the counters are spread.
    pub slots: Slots,
    shards: Mutex<BTreeMap<u32, Shard>>,
}

#[service(name = "counters")]
impl Counters {
    #[method(name = "add")]
    async fn add(&self, key: u64, amount: u64) -> Result<u64, Status> {
        let mut shards = lock(&self.shards);
        let slot = self.slots.check(key.to_le_bytes())?.slot;
        let sum = shards.get_mut(&slot).ok_or_else(NotHolder::default)?.entry(key).or_default();
        *sum += amount;
        Ok(*sum)
    }
}

impl Parts {
    /// Adds the store, leases, registry and topics.
    pub async fn add_to(node: &Node) -> Result<Self, Error> {
        let store = StoreExtension::new(MemoryStorage::new()).replicas_at_least(3);
        let store = node.add_extension(store).await?;
        let leases = node.add_extension(Leases::voters([1, 2, 3])).await?;
        let registry = node.add_extension(RegistryExtension::new()).await?;
        Self::on(node, store, leases, registry, node.add_extension(TopicsExtension::new()).await?)
    }

    /// Uses extensions that the node has already.
    pub fn on(
        node: &Node,
        store: Store,
        leases: Leases,
        registry: Registry,
        topics: Topics,
    ) -> Result<Self, Error> {
        let slots = leases.spread("counters", 12)?;
        let counters = Arc::new(Counters { slots, shards: Mutex::default() });
        node.add_service(counters.clone())?;
        let documents = store.keyspace("documents")?;
        Ok(Self { store, leases, documents, registry, topics, counters })
    }

    /// Fails unless all four extensions report that they are ready within 500 ms.
    pub async fn verify_ready(&self, runtime: &NodeRuntime) -> Result<(), Error> {
        let all = async {
            self.store.ready().await?;
            self.leases.ready().await?;
            self.registry.ready().await?;
            Ok(self.topics.ready().await?)
        };
        let late = |_| "the node is ready, and one of its extensions is not";
        runtime.timeout(millis(500), all).await.map_err(late)?
    }

    /// Serves the slots that the node gets. During a leave, each hand-over first takes `slowness`.
    pub fn serve_slots(&self, node: &Node, ledger: Arc<Ledger>, slowness: Duration) {
        let counters = self.counters.clone();
        node.spawn(async move {
            let runtime = NodeRuntime::current();
            while let Some(lease) = counters.slots.next().await {
                let (counters, ledger, id) = (counters.clone(), ledger.clone(), runtime.id());
                runtime
                    .spawn(async move { ledger.note(id, &counters.keep(lease, slowness).await) });
            }
        });
    }

    /// Adds to the counter `key` on the holder of its slot, and returns the new value.
    pub async fn add(&self, key: u64, amount: u64) -> Result<u64, Status> {
        let client = self.counters.slots.client(key.to_le_bytes()).timeout(secs(25));
        Ok(CountersClient(client).add(key, amount).await?.to_native())
    }
}

impl Counters {
    async fn keep(&self, mut lease: Lease, slowness: Duration) -> Result<(), Status> {
        let shard = lease.inherit::<Shard>()?.map(|it| it.into_owned()).transpose()?;
        lock(&self.shards).insert(lease.slot(), shard.unwrap_or_default());
        lease.ending().await;
        if Node::current().is_some_and(|node| node.is_leaving()) {
            NodeRuntime::current().sleep(slowness).await;
        }
        let shard = lock(&self.shards).remove(&lease.slot());
        lease.hand_over(&shard.unwrap_or_default()).await?;
        Ok(())
    }
}
