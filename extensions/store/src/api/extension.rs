//! [`StoreExtension`]: the store as it is added to a node.

use std::sync::Arc;
use std::time::Duration;

use chinwag::{ClusterExtension, Node};

use super::operator::Operator;
use super::store::Store;
use crate::model::config::Config;
use crate::replica::{OpenError, Replica};
use crate::storage::Storage;
use crate::storage::any::AnyStorage;
use crate::sync::exchanger::Exchanger;
use crate::sync::janitor::Janitor;
use crate::sync::proposer::Proposer;
use crate::sync::service::StoreService;
use crate::sync::shared::Shared;
use crate::sync::spread::Spread;
use crate::sync::{departure, upkeep};

/// A replica of the store, to be added to a node:
/// `node.add_extension(StoreExtension::new(storage)).await?` gives the [`Store`].
pub struct StoreExtension {
    storage: Arc<dyn AnyStorage>,
    config: Config,
}

impl StoreExtension {
    /// A replica that keeps its documents in `storage`, which is its alone.
    pub fn new(storage: impl Storage) -> Self {
        Self { storage: Arc::new(Arc::new(storage)), config: Config::default() }
    }

    /// How long a read or write waits for other replicas. Default 5 s. A message of an exchange, of
    /// about 4 MiB at most, may take twelve times as long: raise it for links below 1 Mbit/s.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.config.timeout = timeout;
        self
    }

    /// How often the replica compares itself with another one, drawn by chance, half of that more
    /// or less. Default 10 s: when nothing differs, an exchange is two messages of a few
    /// hundred bytes.
    #[must_use]
    pub fn exchange_interval(mut self, interval: Duration) -> Self {
        self.config.exchange_interval = interval;
        self
    }

    /// How often tombstones are purged. Default 1 min.
    #[must_use]
    pub fn purge_interval(mut self, interval: Duration) -> Self {
        self.config.purge_interval = interval;
        self
    }

    /// How old tombstones must be before they may be purged. Default 1 h: time for a new member to
    /// become known, and for whoever asks why something is gone.
    #[must_use]
    pub fn purge_after(mut self, age: Duration) -> Self {
        self.config.purge_after = age;
        self
    }

    /// For how long a replica that is away without having left counts for levels and holds back all
    /// purges (docs/protocol.md §6.8.6), unless [`Store::forget`] removes it sooner. Default a
    /// week.
    #[must_use]
    pub fn forget_after(mut self, time: Duration) -> Self {
        self.config.forget_after = time;
        self
    }
}

impl StoreExtension {
    /// Says how many replicas there are, this one included. It acts as
    /// [`replicas_at_least`](Self::replicas_at_least), and overrides that.
    #[must_use]
    pub fn replicas(mut self, count: usize) -> Self {
        self.config.replicas = Some(count);
        self
    }

    /// Says how many replicas there are at least, this one included: `Quorum` and `All` count so
    /// many even if the roster has fewer voters (docs/protocol.md §6.3.8). Default 1: a replica
    /// that starts first, and alone, is all there is.
    #[must_use]
    pub fn replicas_at_least(mut self, count: usize) -> Self {
        self.config.replicas_min = count;
        self
    }
}

impl ClusterExtension for StoreExtension {
    type Output = Store;
    type Error = OpenError;

    async fn init(self, node: &Node) -> Result<Store, OpenError> {
        let Self { storage, config } = self;
        let replica = Arc::new(Replica::open(node, storage, config).await?);
        let (spread, bell) = Spread::new(config.timeout);
        let shared = Arc::new(Shared::new(replica.clone(), Arc::new(spread), node.now().mono));
        let watch = node.watch();
        node.add_service(StoreService::new(shared.clone())).map_err(OpenError::Service)?;
        let store = Store { shared: shared.clone() };
        if let Err(error) = node.add_service(Operator { store: store.clone() }) {
            node.remove_service::<StoreService>();
            return Err(OpenError::Service(error));
        }
        if let Err(error) = replica.advertise(node) {
            Store::remove_services(node);
            return Err(OpenError::Metadata(error));
        }
        let runtime = node.runtime();
        let proposer = Proposer::new(shared.clone(), runtime.rng());
        node.spawn(async move { _ = Janitor::new(replica).run().await });
        node.spawn(Exchanger::new(shared.clone(), runtime.rng(), watch, bell).run());
        node.spawn(async move { _ = proposer.run().await });
        // It fails only if the node is leaving already.
        if let Ok(guard) = node.leave_guard("chinwag-store") {
            let shared = shared.clone();
            node.spawn(async move { _ = departure::on_leave(&shared, guard).await });
        }
        node.spawn(async move { _ = upkeep::run(shared).await });
        Ok(store)
    }
}
