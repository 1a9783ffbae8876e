//! [`Replicated`]: a [`StateMachine`] on Raft, behind one handle.
//!
//! ```text
//!   Replicated --> handle ~~~> replica --> queue --> openraft --> bridge, state --> StateMachine
//!
//!   leadership: whether a replica is ready, and goes on leading    once: writes that can repeat
//!   history: founding, bootstrap, rivals, backups and recovery     wire, peers: calls of replicas
//! ```

pub mod bridge;
mod error;
#[cfg(test)]
mod golden;
mod handle;
mod history;
mod leadership;
mod machine;
mod name;
mod once;
mod peers;
mod replica;
mod request_queue;
mod settings;
mod state;
mod wire;

use std::fmt;
use std::marker::PhantomData;
use std::sync::{Arc, Weak};
use std::time::Duration;

use chinwag::error::MetricError;
use chinwag::extension::{ConditionExt, Grace, NodeExt};
use chinwag::messages::Cbor;
use chinwag::{Guest, Node, NodeId, Status};

use self::bridge::Types;
pub use self::error::ReplicaError;
pub use self::handle::Watcher;
use self::handle::{Operator, Router, Routers};
pub use self::history::{BackupError, Recovered};
use self::leadership::{GroupMetrics, Metrics};
pub use self::machine::StateMachine;
pub use self::once::{Once, Sessions};
use self::peers::{Origin, Peers};
pub(crate) use self::replica::Replica;
use self::replica::{ReplicaShared, ReplicaTask, Signals};
pub use self::settings::Settings;
pub(crate) use self::state::AnyTypes;
use self::state::{AnyMachine, Vtable};
pub use self::wire::Report;
use self::wire::{Ids, Read, Write};
use crate::RedbLog;
use crate::shards::ServiceNames;

/// The target of this module's log lines.
const TARGET: &str = "chinwag::raft";

/// The default timeout of an operation. It is long enough to replace a leader whose host is lost.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);

/// A handle for writing to and reading from a replicated [`StateMachine`]: feature `redb`.
///
/// Each node that calls [`start`](Self::start) runs one *replica* of the state machine, and the
/// replicas form a Raft *group*. The *voters* are the replicas that count towards a majority. They
/// elect a *leader*, which puts all commands into one order, the *log*.
///
/// The handle finds the leader by itself, so it works on any node and in any task. It is cheap to
/// clone. It does not keep its node alive, and dropping it does not stop the replica.
///
/// [`write`](Self::write) and [`read`](Self::read) are linearizable: each takes effect at one
/// moment during its call. Concurrent writes may be applied in any order, so await one write before
/// you begin another that must follow it.
///
/// You can drop the future of any method. But a dropped `write`, `set_voters`, `stop` or `backup`
/// may still take effect.
///
/// # Overload
///
/// Each group has one queue for all its writers. If writes arrive faster than the group can finish
/// them, some fail as `Overloaded` or time out. So limit the concurrent writes of a batch job. Also
/// choose a [timeout](Self::timeout) that is longer than the longest stall of your disks and links.
///
/// # Monitoring
///
/// A replica adds a condition to [`Node::readiness`], named `raft NAME` or `raft NAME shard N`. A
/// voter or [learner](Settings::learner) meets that condition while it hears a leader and keeps up
/// with the log. If a replica ends with an error, [`Node::health`] fails. The metrics are named
/// `chinwag_raft_*`.
///
/// [The crate's protocol][rules] has the thresholds, and the rules for overload, slow links, hung
/// disks and snapshots that differ.
///
/// [rules]: https://github.com/chinwag-rs/chinwag/blob/main/extensions/raft/PROTOCOL.md
pub struct Replicated<S: StateMachine> {
    router: Arc<Router>,
    shards: Arc<Routers>,
    /// The signals of this node's replica, or `None` for a handle made by `client` or `guest`.
    signals: Option<Arc<Signals>>,
    timeout: Duration,
    machine: PhantomData<fn(S) -> S>,
}

impl<S: StateMachine> Replicated<S> {
    /// Starts this node's replica, and returns its handle. Call it at every start of the node.
    ///
    /// `voters` has the ids of the group's present voters. `state` is the state before the first
    /// command, also at a restart: the replica rebuilds its state from `log` before this call
    /// returns. The call does not wait for other nodes. The replica runs until you call
    /// [`stop`](Self::stop), until it [fails](Self::stopped), or until the node ends.
    ///
    /// The replica's next step depends on its log:
    ///
    /// - If the log has entries, the replica rejoins its group. The log records the voters, so
    ///   passing other `voters` does not change them. Use [`set_voters`](Self::set_voters) for
    ///   that.
    /// - If the log is empty and no group exists, the `voters` *found* the group, which means that
    ///   they create it. All of them must have started with empty logs, and must be [allowed to
    ///   found](Settings::may_found). Beyond loopback, an operator allows that by running
    ///   `chinwag init` once.
    /// - If the log is empty and the group exists, the replica joins it. The replica may be a voter
    ///   that has lost its disk, and so has forgotten its votes. So it first waits for answers from
    ///   other voters, as many as half of all voters, rounded up: two in a group of three.
    ///
    /// On a node that is not a voter, the handle can write and read. But that node holds no copy of
    /// the state until `set_voters` names it, unless it is a [learner](Settings::learner). With
    /// `may_found(false)`, `voters` may be empty.
    ///
    /// # One group for each name
    ///
    /// A cluster has only one group for each name and [shard](Settings::shard). Suppose that nodes
    /// 1, 2 and 3 run a group, and that you start nodes 4, 5 and 6 with empty logs and the voters
    /// `[4, 5, 6]`. You may have meant to create a second group, whose writes must not reach the
    /// first. So the new handles refuse reads and writes, also after a restart, until they have
    /// seen 4, 5 or 6 become a voter of the existing group. A replica that is not among its own
    /// `voters`, or has `may_found(false)`, only means to join, so its handle does not refuse.
    ///
    /// # Errors
    /// See [`ReplicaError`]. After an error, or if you drop the future, no replica is left running.
    pub async fn start(
        node: &Node,
        voters: impl IntoIterator<Item: Into<NodeId>>,
        log: RedbLog,
        state: S,
    ) -> Result<Self, ReplicaError> {
        Self::start_with(node, voters, log, state, Settings::default()).await
    }

    /// Does the same as [`Replicated::start`], with `settings` instead of the default settings.
    ///
    /// # Errors
    /// As [`Replicated::start`].
    pub async fn start_with(
        node: &Node,
        voters: impl IntoIterator<Item: Into<NodeId>>,
        log: RedbLog,
        state: S,
        settings: Settings,
    ) -> Result<Self, ReplicaError> {
        let state = AnyMachine::new(state);
        let (router, signals) =
            spawn_replica(Vtable::of::<S>(), node, ids(voters), log, state, settings)?;
        signals.until_started().await?;
        Ok(Self::new(router, Some(signals)))
    }

    /// Returns a handle for a node that runs no replica. To find the leader, the handle asks
    /// `voters` first, and then other members of the cluster.
    pub fn client(node: &Node, voters: impl IntoIterator<Item: Into<NodeId>>) -> Self {
        Self::without_replica(Origin::Node(node.downgrade()), ids(voters))
    }

    /// Does the same as [`Replicated::client`] for a guest, a program that calls the cluster
    /// without being a member. The handle keeps the guest alive.
    ///
    /// The guest needs the same credentials as a member, because a group refuses the holder of a
    /// guest's certificate.
    pub fn guest(guest: &Guest, voters: impl IntoIterator<Item: Into<NodeId>>) -> Self {
        Self::without_replica(Origin::Guest(guest.clone()), ids(voters))
    }

    fn without_replica(origin: Origin, voters: Ids) -> Self {
        let peers = Peers::new(origin, ServiceNames::of::<Types<S>>(), None);
        Self::new(Arc::new(Router::new(peers, voters, Weak::new())), None)
    }

    fn new(router: Arc<Router>, signals: Option<Arc<Signals>>) -> Self {
        let shards = Arc::default();
        Self { router, shards, signals, timeout: TIMEOUT_DEFAULT, machine: PhantomData }
    }

    /// Returns a handle for the [shard](Settings::shard) with this number, with the same timeout.
    /// It is cheap enough to call for each request.
    ///
    /// If this handle belongs to that shard already, the result is a clone. Otherwise the result is
    /// a [client](Self::client), even if this node runs a replica of the shard. So for `stop`,
    /// `stopped`, `backup`, `read_stale`, `catch_up` and `watch`, keep the handle that `start_with`
    /// returned.
    ///
    /// All shards share the connections between nodes, so one slow shard must not fill them. A
    /// handle and the handles made from it therefore send at most 128 reads and 128 writes to one
    /// shard at once, and further requests wait. Several slow shards can still fill a connection.
    /// If six of them have their leaders on one node, and each has 128 writes open from this node,
    /// then this node's other calls to that node wait too.
    #[must_use]
    pub fn shard(&self, shard: u64) -> Self {
        if self.router.peers.shard == Some(shard) {
            return self.clone();
        }
        Self { router: self.shards.of(shard, &self.router), signals: None, ..self.clone() }
    }

    /// Returns a handle whose operations give up after `timeout`. The default is 10 s.
    #[must_use]
    pub fn timeout(&self, timeout: Duration) -> Self {
        Self { timeout, ..self.clone() }
    }

    /// Sends `command` to the leader, and returns its output once a majority has saved the command
    /// and the leader has applied it. One call applies the command at most once. The command and
    /// the output must each fit in one message (`message_len_max`).
    ///
    /// # Errors
    /// If [`Status::may_have_run`] is false, the command was not applied and never will be, so you
    /// can write it again. If it is true, or if you drop the future, the command may have been
    /// applied, or may be applied later.
    ///
    /// - If the leader is lost, the writes that are under way fail. [`Sessions`] repeats them
    ///   safely.
    /// - If the leader is too busy to begin the write in time, the write fails as `Overloaded`.
    /// - If this node is leaving, the write fails once most voters have announced their own leaves,
    ///   because no majority remains. This node counts among them if it is a voter.
    pub async fn write(&self, command: S::Command) -> Result<S::Output, Status> {
        self.router.ask::<Write<S>, _, _>(&Cbor::new(command), self.timeout).await
    }

    /// Answers `query` from the leader's state, which has every write that finished before this
    /// call. The leader first confirms with a majority that it still leads. A read writes nothing
    /// to a disk.
    ///
    /// # Errors
    /// Fails if no leader with a majority answers within the [timeout](Self::timeout), or if
    /// [`StateMachine::query`] panics. It is always safe to repeat a read.
    pub async fn read(&self, query: S::Query) -> Result<S::Answer, Status> {
        self.router.ask::<Read<S>, _, _>(&Cbor::new(query), self.timeout).await
    }

    /// Makes exactly these nodes the voters of the group, while writes continue. A group has from 1
    /// to 64 voters.
    ///
    /// Start the replicas of the new voters first. Each of them must copy the state before the
    /// change is made, so allow a [timeout](Self::timeout) for that, or repeat the call. The
    /// copying goes on after a call has timed out. The leader keeps a finished copy up to date for
    /// a minute, so that a repeated call can use it.
    ///
    /// # Errors
    /// If [`Status::may_have_run`] is false, the voters are unchanged. If it is true, the change
    /// may be half done, and the group then needs a majority of the old voters and a majority of
    /// the new ones. Repeat the call to finish the change.
    pub async fn set_voters(
        &self,
        voters: impl IntoIterator<Item: Into<NodeId>>,
    ) -> Result<(), Status> {
        self.router.set_voters(ids(voters), self.timeout).await
    }

    /// Asks the leader for a [`Report`], which names the voters and shows how far each replica is
    /// behind.
    ///
    /// # Errors
    /// Fails if no leader with a majority answers within the [timeout](Self::timeout).
    pub async fn report(&self) -> Result<Report, Status> {
        self.router.report(self.timeout).await
    }

    /// Stops this node's replica and closes its log, while the node keeps running.
    ///
    /// If the replica leads, it first hands the leadership to another voter. It also saves its
    /// state as a [witness](StateMachine#changing-the-program) for the next start, as it does when
    /// the node leaves. The node stays a voter, and the handle goes on working as a
    /// [client](Self::client).
    ///
    /// A stopped [shard](Settings::shard) no longer counts for the node's readiness and health,
    /// even if it had failed. A stopped group that is not a shard keeps the node unready until you
    /// start its replica again.
    pub async fn stop(&self) {
        if let Some(signals) = &self.signals {
            let _may_be_stopping = signals.stop.set(());
            signals.ended.wait().await;
            if let Some(condition) = &signals.shard_condition {
                condition.remove();
            }
        }
    }

    /// Waits until this node's replica has ended, and returns the reason. On a handle without a
    /// replica, it never returns.
    ///
    /// A replica ends by itself if its disk fails or is full, for example. It logs the reason, and
    /// the other replicas go on without it. [`Node::run`] returns such a failure. If you do not use
    /// `Node::run`, await this method to notice it.
    pub async fn stopped(&self) -> ReplicaError {
        match &self.signals {
            Some(signals) => signals.ended.wait().await.clone(),
            None => std::future::pending().await,
        }
    }
}

impl<S: StateMachine> Clone for Replicated<S> {
    fn clone(&self) -> Self {
        Self {
            router: self.router.clone(),
            shards: self.shards.clone(),
            signals: self.signals.clone(),
            ..*self
        }
    }
}

impl<S: StateMachine> fmt::Debug for Replicated<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Replicated").field(&self.router.name()).finish()
    }
}

/// Adds the service of a replica to `node`, and spawns its task. Returns the parts of its handle.
fn spawn_replica(
    vtable: &'static Vtable,
    node: &Node,
    voters: Ids,
    log: RedbLog,
    state: AnyMachine,
    settings: Settings,
) -> Result<(Arc<Router>, Arc<Signals>), ReplicaError> {
    let config = settings.config(vtable.names.unnumbered)?;
    let may_found = settings.may_found != Some(false);
    if voters.is_empty() && may_found {
        let why = "a group needs at least one voter; to join one, use `may_found(false)`";
        return Err(ReplicaError::Invalid(why.into()));
    }

    let run = node.runtime().seed();
    let invalid = |why: MetricError| ReplicaError::Invalid(why.to_string());
    let metrics = Metrics::of(node).map_err(invalid)?;

    let would_found = may_found && voters.contains(&node.id().get());
    let founder_ids = if would_found { voters.clone() } else { Ids::new() };
    let shared = ReplicaShared::new(vtable, node, log.clone(), settings, metrics, founder_ids);
    let name = shared.name;
    let series = GroupMetrics::of(node, name).map_err(invalid)?;

    // Adding the service is the last step that can fail, so no error has to undo it.
    let replica = Arc::new(Replica::new(run, voters.clone(), shared));
    (vtable.add_service)(node, replica.clone())?;

    let condition = node.condition(format!("raft {name}"));
    condition.set_grace(Grace::Usual);
    condition.set_waiting("the replica reads its log");
    let shard_condition = if name.shard.is_some() { Some(condition.clone()) } else { None };
    let signals = Arc::new(Signals { shard_condition, ..Signals::default() });

    // The router holds the replica weakly, because the handle goes on as a client after its end.
    let peers = Peers::new(Origin::Node(node.downgrade()), vtable.names, name.shard);
    let router = Arc::new(Router::new(peers, voters.clone(), Arc::downgrade(&replica)));
    let operator = Arc::new(Operator(router.clone()));
    node.parts().add(format!("raft {name}"), &operator);

    let task = ReplicaTask {
        node: node.downgrade(),
        replica,
        voters,
        may_found,
        log,
        signals: signals.clone(),
        condition,
        _operator: operator,
    };
    node.spawn(task.run(state, config, series));
    Ok((router, signals))
}

fn ids(nodes: impl IntoIterator<Item: Into<NodeId>>) -> Ids {
    nodes.into_iter().map(|node| node.into().get()).collect()
}
