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

/// The handle of a replicated [`StateMachine`]: feature `redb`.
///
/// It works on any node and in any task, and finds the leader by itself. Writes and reads are
/// linearizable. It is cheap to clone, and does not keep its node alive. Dropping it stops nothing.
///
/// Every wait is cancel-safe, but a cancelled `write`, `set_voters`, `stop` or `backup` may still
/// take effect. Concurrent writes have no promised order.
///
/// # Overload
///
/// Writes wait in one queue for each group or shard. Those that cannot finish in time fail as
/// `Overloaded`, or time out. So limit the concurrent writes of a batch job, and let the
/// [timeout](Self::timeout) cover the longest stall of your disks and links.
///
/// # Monitoring
///
/// A replica adds the condition `raft NAME`, or `raft NAME shard N`, to [`Node::readiness`]. A
/// voter or learner meets it while it hears a leader and keeps up. A replica that ends with an
/// error makes [`Node::health`] fail. The metrics are named `chinwag_raft_*`.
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
    /// Starts this node's replica, with the state before the first command. It does not wait for
    /// other nodes. The replica runs until [`stop`](Self::stop), a [failure](Self::stopped), or the
    /// end of the node.
    ///
    /// Every node makes this call, at every start, with the ids of the present voters. A replica
    /// with an empty log founds the group with them once all have started with empty logs, and
    /// [may found](Settings::may_found): beyond loopback, an operator runs `chinwag init` once.
    /// Otherwise the log knows the voters. A node that is no voter can write and read, and holds no
    /// copy until [`set_voters`](Self::set_voters) names it, unless it is a
    /// [learner](Settings::learner). With `may_found(false)`, `voters` may be empty.
    ///
    /// A voter with an empty log may have lost its disk. It takes part in an existing group only
    /// after half of the voters, not counting itself, have answered it, and then catches up.
    ///
    /// A cluster has one group for each name and [shard](Settings::shard). If an empty replica
    /// names itself and may found, but finds a group without any of `voters`, its handle refuses
    /// reads and writes. That lasts, also across restarts, until the replica or its handle has seen
    /// one of `voters` vote there.
    ///
    /// # Errors
    /// See [`ReplicaError`]. Nothing is left running, also if you drop the future.
    pub async fn start(
        node: &Node,
        voters: impl IntoIterator<Item: Into<NodeId>>,
        log: RedbLog,
        state: S,
    ) -> Result<Self, ReplicaError> {
        Self::start_with(node, voters, log, state, Settings::default()).await
    }

    /// [`Replicated::start`] with other settings.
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

    /// Returns a handle for a node that runs no replica. It asks `voters` first, and then other
    /// members.
    pub fn client(node: &Node, voters: impl IntoIterator<Item: Into<NodeId>>) -> Self {
        Self::without_replica(Origin::Node(node.downgrade()), ids(voters))
    }

    /// [`Replicated::client`] for a guest, which the handle keeps alive.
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

    /// Returns a handle for this [shard](Settings::shard), with the same timeout. It is a client's,
    /// unless this handle is of that shard already. It is cheap enough to call for each request.
    /// `stop`, `stopped`, `backup`, `read_stale`, `catch_up` and `watch` need the handle that
    /// `start_with` returned.
    ///
    /// A handle, with all that are made from it, sends at most 128 reads and 128 writes to a shard
    /// at once. Further ones wait, so that a slow shard leaves room on the connections for others.
    /// Six times that many, from one node to one leader, make its other calls there wait too.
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

    /// Applies `command` at most once, and returns its output when a majority has saved it. The
    /// command and the output must each fit the node's message limit.
    ///
    /// # Errors
    /// If [`Status::may_have_run`] is false, the command is never applied, and you can write it
    /// again. Otherwise it may have been applied, or may be later. The same holds if you drop the
    /// future. A write for which a busy leader has found no time fails as `Overloaded`.
    ///
    /// The loss of a leader fails the writes that are under way. [`Sessions`] repeats them safely.
    /// On a node that leaves, requests fail once most voters, itself included, have announced
    /// their leaves.
    pub async fn write(&self, command: S::Command) -> Result<S::Output, Status> {
        self.router.ask::<Write<S>, _, _>(&Cbor::new(command), self.timeout).await
    }

    /// Answers `query` from a state that has every write which ended before this call. It writes
    /// nothing to a disk.
    ///
    /// # Errors
    /// No leader with a majority has answered in time, or the query has failed there.
    pub async fn read(&self, query: S::Query) -> Result<S::Answer, Status> {
        self.router.ask::<Read<S>, _, _>(&Cbor::new(query), self.timeout).await
    }

    /// Makes exactly these nodes the voters, at most 64, while writes go on.
    ///
    /// Start the replicas of new voters first. They copy the state before they count, so allow a
    /// [timeout](Self::timeout) for that, or repeat the call. The copy goes on between calls, and
    /// then stays current for a minute.
    ///
    /// # Errors
    /// The voters are unchanged unless [`Status::may_have_run`]. Then the change can be half done,
    /// and the group needs a majority of both sets: call this again.
    pub async fn set_voters(
        &self,
        voters: impl IntoIterator<Item: Into<NodeId>>,
    ) -> Result<(), Status> {
        self.router.set_voters(ids(voters), self.timeout).await
    }

    /// Asks the leader for the state of the group.
    ///
    /// # Errors
    /// No leader with a majority has answered in time.
    pub async fn report(&self) -> Result<Report, Status> {
        self.router.report(self.timeout).await
    }

    /// Hands the leadership over if this node has it, stops its replica, and closes its log. Like
    /// a leave, it first saves the state as a witness for the next start. The node stays a voter,
    /// and the handle goes on as a [client](Self::client).
    ///
    /// A shard then no longer counts for the node's readiness and health, even if it had failed.
    /// The group without a number keeps the node unready until it is started again.
    pub async fn stop(&self) {
        if let Some(signals) = &self.signals {
            let _may_be_stopping = signals.stop.set(());
            signals.ended.wait().await;
            if let Some(condition) = &signals.shard_condition {
                condition.remove();
            }
        }
    }

    /// Waits until this node's replica has ended, and returns why. A replica ends by itself when
    /// its disk fails or is full, and logs that. The others go on, so await this to notice, unless
    /// you use [`Node::run`]. For a handle without a replica it never returns.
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
