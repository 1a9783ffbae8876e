//! A job queue (`docs/service.md`): jobs in Raft, slots of jobs on leases, workers in the registry,
//! limits in the store, and a topic that clears the caches of those limits.
#![forbid(unsafe_code)]

mod cache;
mod jobs;
mod start;

use std::sync::Arc;
use std::time::Duration;

use chinwag::leases::{Lease, Leases, Slots};
use chinwag::raft::{RedbLog, Replicated};
use chinwag::share::{Registry, RegistryExtension, Topics, TopicsExtension};
use chinwag::store::{Keyspace, Storage, Store, StoreExtension};
use chinwag::{Code, Consistency, Node, NodeRuntime, Status, service};
use futures_lite::future::{Boxed, or};

use crate::cache::LimitCache;
use crate::jobs::{Command, Jobs};
pub use crate::start::{NodeSettings, recover, start_node};

/// Any error of the start.
pub type Error = Box<dyn std::error::Error + Send + Sync>;

/// The future of [`Queue::set_up`].
pub type Starting = Boxed<Result<Arc<Queue>, Error>>;

/// The nodes that vote for Raft and for leases. Further nodes only work.
const VOTERS: [u64; 3] = [1, 2, 3];
/// The condition that this node's Raft replica reports.
const RAFT: &str = "raft queue.jobs";
const SLOT_COUNT: u32 = 8;
/// The maximum number of open jobs for a tenant without its own limit.
const LIMIT_DEFAULT: u64 = 1_000;
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// One node's part of the queue.
#[expect(missing_docs, reason = "the public fields are the handles of extensions")]
pub struct Queue {
    pub store: Store,
    pub leases: Leases,
    pub registry: Registry,
    pub topics: Topics,
    jobs: Replicated<Jobs>,
    slots: Slots,
    limits: Keyspace,
    cached_limits: LimitCache,
    runtime: NodeRuntime,
}

#[service(name = "queue")]
impl Queue {
    /// Adds a job. It runs at least once after this has returned.
    #[method(name = "submit", idempotent, needs = [RAFT, "store"])]
    pub async fn submit(&self, id: u64, tenant: String) -> Result<(), Status> {
        let limit = self.limit(&tenant).await?;
        let add = Command::Add(id, tenant, limit);
        let is_added = match self.jobs.write(add.clone()).await {
            // A write that was under way at a change of the leader has an unknown result.
            Err(status) if status.may_have_run() => self.jobs.write(add).await?,
            result => result?,
        };
        if !is_added {
            return Err(Status::new(Code::AppError, "too many jobs are open"));
        }
        Ok(())
    }

    /// Sets how many open jobs a tenant may have.
    #[method(name = "set limit", idempotent, needs = ["store"])]
    pub async fn set_limit(&self, tenant: String, limit: u64) -> Result<(), Status> {
        self.limits.put(&*tenant, limit.to_string(), Consistency::Quorum).await?;
        Ok(self.topics.publish("limits", &()).await?)
    }

    /// Returns the ids of the jobs that are done.
    #[method(name = "done", idempotent, needs = [RAFT])]
    pub async fn done(&self) -> Result<Vec<u64>, Status> {
        self.jobs.read(true).await
    }

    /// Returns the node that works on each slot that has a worker.
    #[method(name = "workers", idempotent)]
    pub async fn workers(&self) -> Vec<u64> {
        self.registry.list("worker/").iter().map(|entry| entry.member.get()).collect()
    }
}

impl Queue {
    /// Adds the extensions, waits until all are ready, and then offers the service. Await it in the
    /// set-up of [`Node::run`].
    ///
    /// # Errors
    /// An extension does not start, or the node leaves before it is ready.
    pub fn set_up(node: &Node, log: RedbLog, disk: impl Storage) -> Starting {
        Self::set_up_boxed(node.clone(), log, StoreExtension::new(disk))
    }

    fn set_up_boxed(node: Node, log: RedbLog, store: StoreExtension) -> Starting {
        Box::pin(async move { Self::assemble(&node, log, store).await?.offer(&node).await })
    }

    async fn assemble(
        node: &Node,
        log: RedbLog,
        store: StoreExtension,
    ) -> Result<Arc<Self>, Error> {
        let store = node.add_extension(store.replicas_at_least(3)).await?;
        let leases = node.add_extension(Leases::voters(VOTERS)).await?;
        let queue = Arc::new(Self {
            jobs: Replicated::start(node, VOTERS, log, Jobs::default()).await?,
            slots: leases.spread("jobs", SLOT_COUNT)?.needs([RAFT])?,
            registry: node.add_extension(RegistryExtension::new()).await?,
            topics: node.add_extension(TopicsExtension::new()).await?,
            limits: store.keyspace("limits")?,
            cached_limits: LimitCache::default(),
            runtime: node.runtime(),
            store,
            leases,
        });
        let mut changes = queue.topics.subscribe::<()>("limits").await?;
        let own = queue.clone();
        let leaving = node.leaving();
        node.spawn_critical("limit changes", async move {
            let follow = async {
                // A gap may hide a change, so it clears the cache too.
                while changes.next().await.is_some() {
                    own.cached_limits.clear();
                }
            };
            or(leaving, follow).await;
            // Handlers still run during the leave.
            own.cached_limits.disable();
            Ok(())
        });
        node.spawn_critical("slots", queue.clone().take_slots());
        Ok(queue)
    }

    async fn offer(self: Arc<Self>, node: &Node) -> Result<Arc<Self>, Error> {
        node.ready(Duration::from_hours(1)).await?;
        node.add_service(self.clone())?;
        Ok(self)
    }

    async fn limit(&self, tenant: &str) -> Result<u64, Status> {
        if !self.topics.missing_publishers().is_empty() {
            // A missing publisher can change a limit without this node hearing of it.
            self.cached_limits.clear();
            return self.stored_limit(tenant).await;
        }
        self.cached_limits.get_or(tenant, self.stored_limit(tenant)).await
    }

    async fn stored_limit(&self, tenant: &str) -> Result<u64, Status> {
        let stored = self.limits.get(tenant, Consistency::Quorum).await?;
        Ok(stored.and_then(|it| str::from_utf8(&it).ok()?.parse().ok()).unwrap_or(LIMIT_DEFAULT))
    }

    /// Works on each slot that this node gets, until it leaves.
    async fn take_slots(self: Arc<Self>) -> Result<(), Error> {
        while let Some(lease) = self.slots.next().await {
            self.runtime.spawn_critical("jobs", self.clone().work(lease));
        }
        Ok(())
    }

    /// Runs the jobs of one slot until its lease is ending. The next holder repeats an open job.
    async fn work(self: Arc<Self>, lease: Lease) -> Result<(), Error> {
        let key = format!("worker/{}/{}", lease.slot(), lease.token());
        _ = self.registry.set(&key, "");
        let run_jobs = async {
            loop {
                let open = self.jobs.read(false).await.unwrap_or_default().into_iter();
                for id in open.filter(|id| self.slots.slot_of(id.to_le_bytes()) == lease.slot()) {
                    tracing::debug!(id, "this is where the job runs");
                    _ = self.jobs.write(Command::Finish(id)).await;
                }
                self.runtime.sleep(POLL_INTERVAL).await;
            }
        };
        or(lease.ending(), run_jobs).await;
        self.registry.remove(key);
        Ok(())
    }
}
