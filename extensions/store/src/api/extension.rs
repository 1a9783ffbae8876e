//! [`StoreExtension`]: configures a replica and starts it on a node.

use std::any::Any;
use std::sync::Arc;
use std::time::Duration;

use chinwag::extension::{NodeExt, WorkGuardExt};
use chinwag::{ClusterExtension, Node};
use futures_util::future::BoxFuture;
use tokio::task::unconstrained;

use super::operator::Operator;
use super::store::Store;
use crate::MemoryStorage;
use crate::model::config::StoreConfig;
use crate::replica::{OpenError, Replica};
use crate::storage::Storage;
use crate::storage::any::AnyStorage;
use crate::sync::coordinator::PurgeCoordinator;
use crate::sync::exchanger::Exchanger;
use crate::sync::proposer::Proposer;
use crate::sync::service::StoreService;
use crate::sync::shared::Shared;
use crate::sync::spread::Spreader;
use crate::sync::{collector, departure, metrics, upkeep};

/// The builder of a replica. `node.add_extension(StoreExtension::new(storage)).await?` starts the
/// replica and returns its [`Store`].
///
/// # One node
///
/// A single replica is a `Quorum` by itself, and needs no settings on loopback. Beyond loopback, or
/// if its node has seeds, set `replicas_at_least(1)`. With seeds, it first waits 5 s for members.
///
/// ```
/// use chinwag_store::{Consistency, MemoryStorage, StoreExtension};
/// use chinwag_tokio::Node;
///
/// #[tokio::main]
/// async fn main() -> Result<(), Box<dyn std::error::Error>> {
///     let node = Node::builder(1, "127.0.0.1:0".parse()?).start().await?;
///     let store = node.add_extension(StoreExtension::new(MemoryStorage::new())).await?;
///     store.ready().await?;
///     store.keyspace("users")?.put("ada", "Ada", Consistency::Quorum).await?;
///     node.shutdown().await; // frees the file of a `RedbStorage`
///     Ok(())
/// }
/// ```
pub struct StoreExtension {
    storage: Arc<dyn AnyStorage>,
    config: StoreConfig,
}

impl StoreExtension {
    /// Creates a builder with default settings for a replica that keeps its documents in `storage`.
    /// Nothing else may write to that storage.
    pub fn new(storage: impl Storage) -> Self {
        let any: &dyn Any = &storage;
        let is_in_memory = any.is::<MemoryStorage>() || any.is::<Arc<MemoryStorage>>();

        let config = StoreConfig { is_in_memory, ..StoreConfig::default() };
        Self { storage: Arc::new(Arc::new(storage)), config }
    }

    /// Sets how long a read or write waits for other replicas, and for a local storage that does
    /// not advance. Default 5 s. Just after the start, or while the voters change, it may first
    /// wait as long again for enough replicas. So may a write for the peers' clocks, if they seem
    /// to contradict the local one. It waits only 0.5 s for a replica whose connections have been
    /// refused or silent for 5 s.
    ///
    /// A write waits for its turn for as long as the storage completes earlier ones, so it can take
    /// longer than this. Once the storage has completed no write for this long, all writes fail
    /// until it does. The replica is then unready too, but not before 5 s. So with a longer timeout
    /// it notices a hung disk later.
    ///
    /// In a burst, the writer waits for its own disk, but the other replicas have only this long to
    /// answer. So raise the timeout in these cases, in which some writes can miss their level:
    ///
    /// - The other replicas' disks are slower than the writer's.
    /// - All replicas begin a burst at once.
    /// - The writes come near the capacity of a disk that saves only 500 keys a second, and that
    ///   disk also stalls or has syncs of 400 ms.
    /// - The disk has long stalls. A write that has waited can meet one that it would have just
    ///   escaped.
    ///
    /// A message of an exchange (a comparison of two replicas) has up to about 4 MiB and may take
    /// twelve times as long. Raise the timeout for links below 1 Mbit/s. While many large writes
    /// are queued on a full link, an exchange can find them missing, and copy them a second time.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.config.timeout = timeout;
        self
    }

    /// Sets how often the replica runs an exchange: it compares itself with a random peer and
    /// repairs the differences. Each wait varies randomly by up to half of `interval`.
    ///
    /// Default 10 s. When nothing differs, an exchange is two messages of a few hundred bytes.
    #[must_use]
    pub fn exchange_interval(mut self, interval: Duration) -> Self {
        self.config.exchange_interval = interval;
        self
    }

    /// Sets how often old tombstones (records of deletes) are purged. Default 1 min.
    #[must_use]
    pub fn purge_interval(mut self, interval: Duration) -> Self {
        self.config.purge_interval = interval;
        self
    }

    /// Sets how old a tombstone (the record of a delete) must be before it may be purged.
    ///
    /// Default 1 h, which leaves time for a new member to become known, and for an operator to find
    /// out why a key is gone.
    #[must_use]
    pub fn purge_after(mut self, age: Duration) -> Self {
        self.config.purge_after = age;
        self
    }

    /// Sets the time after which any absent replica is given up, with the writes that only it has.
    ///
    /// Until then an absent voter counts for quorums, and the tombstones that it may lack are not
    /// purged. Purges also wait for a removed replica that has not handed over its documents.
    /// [`Store::forget`] ends the wait sooner.
    ///
    /// By default, an absent replica loses its vote after a week. It is given up then too, but only
    /// if it has handed over or its data centre has a live voter. So a data centre that is cut off
    /// keeps its writes, and purges and `EachQuorum` wait until it returns or is forgotten.
    #[must_use]
    pub fn forget_after(mut self, time: Duration) -> Self {
        self.config.forget_after = Some(time);
        self
    }

    /// Sets the minimum number of replicas, this one included. A new store is founded only by that
    /// many replicas. `Quorum` and `All` assume at least that many (PROTOCOL.md §6.3.8).
    ///
    /// A node beyond loopback or with seeds must set it, unless it has
    /// [`may_found(false)`](Self::may_found): `add_extension` fails with
    /// [`OpenError::NoReplicaCount`]. Otherwise the default is 1.
    #[must_use]
    pub fn replicas_at_least(mut self, count: usize) -> Self {
        self.config.replicas_min = Some(count);
        self
    }

    /// Sets whether this replica may found a new store when it finds none.
    ///
    /// By default it waits until an operator runs `chinwag init`, because an empty disk is no proof
    /// of a new cluster. These replicas need no command:
    ///
    /// - Those on loopback.
    /// - A single one, with a [count](Self::replicas_at_least) of 1, on a node without seeds.
    /// - Founders that all use [`MemoryStorage`]. Any other [`Storage`] counts as a file.
    /// - In the simulator, those that found the store for the first time.
    ///
    /// With `false`, the replica never founds a store, whatever an operator does. It waits for one,
    /// or for a replica that founds one.
    ///
    /// `true` stands for the command, as in a program without the extension `Admin`. Give it only
    /// at the first deployment. Otherwise `replicas_at_least` empty replicas that reach only each
    /// other found a second store, whose reads miss the writes of the first until the two merge.
    ///
    /// If one of two stores purges a delete before they merge, the key gets the other's value,
    /// however old. Either roster can win the merge. If the winner has no live majority, `Quorum`
    /// fails until you start or forget its absent voters.
    #[must_use]
    pub fn may_found(mut self, may_found: bool) -> Self {
        self.config.may_found = Some(may_found);
        self
    }

    /// Sets the bytes of memory for documents that were read, so that reading them again does not
    /// use the storage. Default 32 MiB; 0 turns the cache off.
    ///
    /// A document takes about 200 bytes more than its key and value. A storage that never waits,
    /// such as [`MemoryStorage`], has no cache.
    #[must_use]
    pub fn read_cache_len(mut self, len: usize) -> Self {
        self.config.read_cache_len = len;
        self
    }

    /// Logs a warning for each setting that is zero, and so probably a mistake.
    fn warn_of_zeros(&self, node: &Node) {
        let config = &self.config;
        let settings = [
            ("timeout", config.timeout.is_zero(), "reads and writes time out at once"),
            ("exchange_interval", config.exchange_interval.is_zero(), "exchanges never pause"),
            ("purge_interval", config.purge_interval.is_zero(), "purges never pause"),
            ("forget_after", config.absence_max().is_zero(), "absent replicas are forgotten"),
        ];
        for warning in chinwag::extension::zero_warnings(&settings) {
            tracing::warn!(target: "chinwag::store", local = %node.id(), "{warning}");
        }
    }
}

impl ClusterExtension for StoreExtension {
    type Output = Store;
    type Error = OpenError;

    async fn init(self, node: &Node) -> Result<Store, OpenError> {
        self.open_boxed(node).await
    }
}

impl StoreExtension {
    #[inline(never)]
    fn open_boxed(self, node: &Node) -> BoxFuture<'_, Result<Store, OpenError>> {
        Box::pin(unconstrained(self.open(node)))
    }

    /// Opens the replica, and starts its services and tasks.
    async fn open(self, node: &Node) -> Result<Store, OpenError> {
        let may_have_peers = !node.is_on_loopback() || !node.seeds().is_empty();
        if self.config.founds_alone_by_default() && may_have_peers {
            return Err(OpenError::NoReplicaCount);
        }
        self.warn_of_zeros(node);

        let Self { storage, config } = self;
        let replica = Arc::new(Replica::open(node, storage, config).await?);
        let (spread, wakeups) = Spreader::new(config.timeout);
        let shared = Arc::new(Shared::new(replica.clone(), Arc::new(spread), node.now().mono));
        let watch = node.watch();

        let store =
            Store { shared: shared.clone(), groups: Arc::default(), rounds: Arc::default() };
        Self::offer(node, &store)?;
        replica.report_to(node);
        node.parts().add("store", &replica);
        node.spawn(metrics::export(replica, node));

        let runtime = node.runtime();
        let proposer = Proposer::new(shared.clone(), runtime.rng());
        let coordinator = PurgeCoordinator::new(shared.clone());
        node.spawn(async move { _ = coordinator.run().await });
        node.spawn(Exchanger::new(shared.clone(), runtime.rng(), watch, wakeups).run());
        node.spawn(async move { _ = proposer.run().await });
        let collecting = collector::run(shared.clone());
        node.spawn(async move { _ = collecting.await });

        // `work_guard` fails only if the node is already leaving.
        if let Ok(guard) = node.work_guard("chinwag-store") {
            let guard = guard.best_effort();
            let shared = shared.clone();
            node.spawn(async move { _ = departure::on_leave(&shared, guard).await });
        }

        let watching = upkeep::watch_connections(shared.clone());
        node.spawn(async move { _ = watching.await });
        node.spawn(async move { _ = upkeep::run(shared).await });
        Ok(store)
    }

    /// Adds the services of `store` to `node`, and advertises the replica. If a step fails, removes
    /// the services that the earlier steps have added.
    fn offer(node: &Node, store: &Store) -> Result<(), OpenError> {
        node.add_service(StoreService::new(store.shared.clone())).map_err(OpenError::Service)?;

        if let Err(error) = node.add_service(Operator { store: store.clone() }) {
            node.remove_service::<StoreService>();
            return Err(OpenError::Service(error));
        }

        if let Err(error) = store.shared.replica.standing.advertise(node) {
            Store::remove_services(node);
            return Err(OpenError::Metadata(error));
        }
        Ok(())
    }
}
