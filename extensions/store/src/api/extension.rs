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

/// The builder of a *replica*, which is one node's full copy of the store.
/// `node.add_extension(StoreExtension::new(storage)).await?` starts the replica and returns its
/// [`Store`].
///
/// Most programs set only [`replicas_at_least`](Self::replicas_at_least). [`Store`] explains the
/// terms that the other settings use.
///
/// # One node
///
/// A single replica is a `Quorum` by itself. It needs no settings if its node listens on loopback
/// and has no seeds. Otherwise set `replicas_at_least(1)`. If the node has seeds, the replica first
/// waits up to 5 s for other members, because they may already have a store.
///
/// ```
/// # use front_door as chinwag;
/// use chinwag::Consistency;
/// use chinwag::store::{MemoryStorage, StoreExtension};
/// use chinwag::tokio::Node;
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

    /// Sets how long a read or write waits for other replicas, and for a local storage that makes
    /// no progress. Default 5 s.
    ///
    /// The timeout does not limit the whole call, because a call can wait more than once:
    ///
    /// - Just after the start, or while the voters change, the call may first wait up to one
    ///   timeout until enough replicas are available.
    /// - If the clocks of other replicas seem to contradict the local clock, a write first asks for
    ///   those clocks again, for up to one timeout.
    /// - A write waits in the replica's queue for as long as the storage keeps completing earlier
    ///   writes.
    ///
    /// A call waits only 0.5 s for a replica whose connections have been refused or silent for 5 s.
    ///
    /// If the storage completes no write for a whole timeout, all writes fail until it completes
    /// one. The replica then also becomes unready, but not before 5 s have passed. So a longer
    /// timeout means that the replica notices a hung disk later.
    ///
    /// # When to raise it
    ///
    /// In a burst of writes, each write waits for the local disk as long as necessary, but the
    /// other replicas have only this timeout to answer. So some writes can fail to reach their
    /// level in these cases:
    ///
    /// - The disks of the other replicas are slower than the local disk.
    /// - All replicas begin a burst at once.
    /// - A disk saves only about 500 keys a second, the writes come near that rate, and the disk
    ///   also stalls or takes 400 ms for a sync.
    /// - A disk has long stalls. A write that has waited in the queue can run into a stall that it
    ///   would otherwise have escaped.
    ///
    /// Also raise the timeout for links below 1 Mbit/s. When two replicas [compare their
    /// documents](Self::exchange_interval), one message has up to about 4 MiB, and must arrive
    /// within twelve timeouts. If many large writes are still queued on such a link, the comparison
    /// can find them missing, and copy them a second time.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.config.timeout = timeout;
        self
    }

    /// Sets how often the replica compares its documents with those of a random other replica, and
    /// repairs the differences. Such a comparison is called an *exchange*. Default 10 s.
    ///
    /// Each wait varies randomly by up to half of `interval`. When nothing differs, an exchange is
    /// two messages of a few hundred bytes.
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

    /// Sets how long the store waits for an absent replica. After that time, the store gives the
    /// replica up, and the writes that only this replica holds can be lost.
    ///
    /// While the store waits, it keeps the tombstones that the replica may lack, and an absent
    /// voter still counts towards the size of a quorum. The store also waits for a replica that has
    /// lost its vote, if that replica has not [handed over](Store::pending_hand_overs) its
    /// documents. [`Store::forget`] ends the wait sooner.
    ///
    /// Without this setting, an absent replica loses its vote after a week. The store also gives it
    /// up then, but only if it has handed over, or if its data centre has a live voter. The reason
    /// is that a wholly absent data centre may only be cut off, and still take writes. Purges wait,
    /// and `EachQuorum` fails, until that data centre returns or you forget its replicas.
    ///
    /// With this setting, the time alone decides, even for a whole data centre.
    #[must_use]
    pub fn forget_after(mut self, time: Duration) -> Self {
        self.config.forget_after = Some(time);
        self
    }

    /// Sets the minimum number of replicas, this one included.
    ///
    /// Suppose that one of three replicas starts with an empty storage, and cannot reach the
    /// others. Without this number, it would take itself for the whole store. So a new store is
    /// created only once `count` replicas run. If the store has fewer replicas later, `Quorum` and
    /// `All` count the lacking ones as down (PROTOCOL.md §6.3.8).
    ///
    /// The default is 1 on a node that listens on loopback and has no seeds. On any other node,
    /// `add_extension` fails with [`OpenError::NoReplicaCount`] unless you set the number or
    /// [`may_found(false)`](Self::may_found).
    #[must_use]
    pub fn replicas_at_least(mut self, count: usize) -> Self {
        self.config.replicas_min = Some(count);
        self
    }

    /// Sets whether this replica may *found* a store, that is, create a new one when it finds none.
    ///
    /// By default, the replica waits until an operator runs `chinwag init`, because an empty disk
    /// may only be a volume that is not mounted. The command is not needed in these cases:
    ///
    /// - The node listens on loopback.
    /// - The node has no seeds, and [`replicas_at_least`](Self::replicas_at_least) is 1.
    /// - All replicas use [`MemoryStorage`]. Any other [`Storage`] counts as a file.
    /// - The replica runs in the simulator, and the store is founded for the first time.
    ///
    /// With `false`, the replica never founds a store, even after the command. It waits until it
    /// finds a store, or until another replica founds one.
    ///
    /// `true` has the effect of the command. Use it in a program without the extension `Admin`, and
    /// only at the first deployment.
    ///
    /// # Two stores
    ///
    /// Suppose that you always pass `true`, and that `replicas_at_least` empty replicas start where
    /// they reach only each other. They found a second store, whose reads miss the writes of the
    /// first.
    ///
    /// The two stores merge when they reach each other. No write is lost in the merge, and a key
    /// that you delete afterwards stays deleted. But if one store has deleted a key and purged its
    /// tombstone before the merge, the key gets the other store's value, however old that is.
    ///
    /// The merged store continues with the voters of either store. If no majority of those voters
    /// is live, `Quorum` fails until you start or [forget](Store::forget) the absent ones.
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
