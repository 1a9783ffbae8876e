//! [`Member`]: one node's openraft instance, and the tasks that accompany it.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use chinwag::Node;
use chinwag::cluster::{LeaveGuard, WeakNode};
use futures_lite::future::or;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::RaftError;
use openraft::storage::{RaftLogStorage, RaftStateMachine};
use openraft::type_config::alias::LogIdOf;
use openraft::{Config, ConfigError, Raft};

use crate::group::RaftGroup;
use crate::network::{LogEndSearch, Network, ReplicaHooks};
use crate::roles::Roles;
use crate::shards::{MemberClient, ServiceNames};
use crate::transfer::SnapshotData;
use crate::{failover, handover};

/// A finite state machine, as openraft runs it, whose snapshots can be sent.
pub(crate) trait Fsm<C: RaftGroup>: RaftStateMachine<C, SnapshotData: SnapshotData> {}

impl<C: RaftGroup, M: RaftStateMachine<C, SnapshotData: SnapshotData>> Fsm<C> for M {}

/// This node's member of the group `C`. It is also the service that the other members call.
pub(crate) struct Member<C: RaftGroup, M: Fsm<C>> {
    pub(crate) raft: Raft<C, M>,
    pub(crate) roles: Roles<C>,
    pub(crate) node: WeakNode,
    pub(crate) names: ServiceNames,
    /// The number of the group, if it has one.
    pub(crate) shard: Option<u64>,
    /// The *vote watermark*: the id of the last entry that this member may have held before it lost
    /// its log. The member votes for no candidate whose log ends earlier, and starts no election
    /// until its own log reaches this entry.
    pub(crate) watermark: Option<LogIdOf<C>>,
    /// Whether its user may read by the leader's lease, which `Replicated` never does.
    pub(crate) may_read_by_lease: bool,
    may_campaign: AtomicBool,
}

/// Fills in the settings that the user has left open, and checks all of them.
pub(crate) fn complete(mut config: Config) -> Result<Config, ConfigError> {
    config.enable_leader_restore.get_or_insert(false);
    config.enable_pre_vote.get_or_insert(true);
    config.allow_log_reversion.get_or_insert(true);
    config.validate()
}

impl<C: RaftGroup, M: Fsm<C>> Member<C, M> {
    /// Starts openraft and the member's tasks, which end when openraft does. The caller must add
    /// the member's service to the node.
    pub(crate) async fn start(
        node: WeakNode,
        names: ServiceNames,
        mut config: Config,
        mut log: impl RaftLogStorage<C>,
        machine: M,
        watermark: Option<LogIdOf<C>>,
        hooks: Option<Arc<dyn ReplicaHooks<C>>>,
    ) -> Result<Arc<Self>, RaftError<C, ConfigError>> {
        // A member with a vote watermark starts no election until its log has reached it.
        let campaigns_later = config.enable_elect && watermark.is_some();
        if campaigns_later {
            config.enable_elect = false;
        }
        let may_campaign = AtomicBool::new(config.enable_elect);

        let shard = hooks.as_ref().and_then(|hooks| hooks.shard());
        let may_read_by_lease = hooks.is_none();
        let runtime = node.runtime();
        let (publisher, roles) = Roles::new();
        let reader = runtime.scope(log.get_log_reader()).await;
        let search = LogEndSearch::new(reader, config.max_payload_entries);
        let network = Network::<C, M>::new(node.clone(), names, hooks, roles.clone(), search);
        let raft = Raft::new(runtime.id().get(), Arc::new(config), network, log, machine);
        let raft = runtime.scope(raft).await?;
        runtime.spawn(publisher.run(raft.server_metrics()));

        let member =
            Self { raft, roles, node, names, shard, watermark, may_read_by_lease, may_campaign };
        let member = Arc::new(member);
        if let Some(node) = member.node.upgrade() {
            member.spawn_tasks(&node, campaigns_later);
        }
        Ok(member)
    }

    /// Returns a client for the group's member on the node `id`, unless this node has ended.
    pub(crate) fn client(&self, id: u64) -> Option<MemberClient> {
        self.node.upgrade().map(|node| MemberClient::new(node.client(id), self.names, self.shard))
    }

    /// Returns whether this member may start an election.
    pub(crate) fn may_campaign(&self) -> bool {
        self.may_campaign.load(Ordering::SeqCst)
    }

    /// Stops this member from starting elections, and transfers the leadership if the member has
    /// it.
    pub(crate) async fn step_down(&self) {
        self.set_may_campaign(false);
        handover::hand_over(self).await;
    }

    /// Waits until openraft has ended.
    pub(crate) async fn ended(&self) {
        let mut roles = self.roles.clone();
        while roles.changed().await {}
    }

    fn spawn_tasks(self: &Arc<Self>, node: &Node, campaigns_later: bool) {
        if C::ELECTS_EARLY {
            let member = self.clone();
            let events = node.watch();
            node.spawn(async move { or(member.ended(), failover::watch(&member, events)).await });
        }

        match node.leave_guard(self.names.unnumbered) {
            Ok(guard) => {
                let member = self.clone();
                node.spawn(async move {
                    or(member.ended(), member.campaign_until_leave(guard, campaigns_later)).await;
                });
            }
            Err(_is_leaving) => self.set_may_campaign(false),
        }
    }

    /// Makes the member step down when its node leaves. Until then, a member that `campaigns_later`
    /// may start elections as soon as its log reaches its vote watermark.
    async fn campaign_until_leave(&self, guard: LeaveGuard, campaigns_later: bool) {
        let campaign = async {
            if campaigns_later {
                let mut metrics = self.raft.data_metrics();
                if metrics.wait_until(|metrics| metrics.last_log >= self.watermark).await.is_ok() {
                    self.set_may_campaign(true);
                }
            }
            pending::<()>().await;
        };

        or(guard.leaving(), campaign).await;
        self.step_down().await;
    }

    fn set_may_campaign(&self, may_campaign: bool) {
        self.may_campaign.store(may_campaign, Ordering::SeqCst);
        self.raft.runtime_config().elect(may_campaign);
    }
}
