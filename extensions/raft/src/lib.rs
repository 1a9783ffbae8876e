// The crate `chinwag` runs the README's program.
#![cfg_attr(not(doctest), doc = include_str!("../README.md"))]
//!
//! ```text
//!   Replicated --> the leader's replica --> openraft --> your StateMachine
//!                                            |  |  |
//!                    RedbLog <---------------+  |  +--> network ~~~> openraft of the peers
//!                                               +-----> runtime: the node's time and tasks
//! ```
//!
//! `Replicated`, `StateMachine` and `RedbLog` need the feature `redb`. [`start`] runs openraft with
//! any log and state machine. A death in chinwag's view never removes a voter.
#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

mod failover;
mod group;
mod handover;
mod harmless;
#[cfg(feature = "redb")]
mod log;
mod member;
mod messages;
mod methods;
mod network;
#[cfg(feature = "redb")]
mod replicated;
mod roles;
pub mod runtime;
mod service;
mod shards;
mod transfer;
mod verbatim;

use std::fmt;
use std::sync::{Mutex, MutexGuard, PoisonError};

use chinwag::Node;
use chinwag::error::AddServiceError;
#[doc(no_inline)]
pub use openraft;
use openraft::errors::{Fatal, RaftError};
use openraft::storage::{RaftLogStorage, RaftStateMachine};
use openraft::{Config, ConfigError, Raft};

pub use crate::group::RaftGroup;
#[cfg(feature = "redb")]
pub use crate::log::{LogError, LogFault, RedbLog};
use crate::member::Member;
#[cfg(feature = "redb")]
pub use crate::replicated::{
    BackupError, Once, Recovered, ReplicaError, Replicated, Report, Sessions, Settings,
    StateMachine, Watcher, bridge,
};
pub use crate::runtime::OnNode;
use crate::shards::ServiceNames;
pub use crate::transfer::{Chunks, SnapshotData};

/// Starts this node's member of the group `C`. It runs until [`stop`], or until the node ends. When
/// the node leaves, a leader first hands over to another voter.
///
/// With the runtime [`OnNode`], call the returned `Raft` from a handler or a task of the node.
/// Elsewhere, wrap the call in `node.runtime().scope(..)`. Its metrics work anywhere.
///
/// Three settings differ from openraft's defaults unless you set them:
///
/// | setting | here | why |
/// |---|---|---|
/// | `enable_pre_vote` | on | A follower that was cut off would depose the leader on its return. |
/// | `enable_leader_restore` | off | A restarted leader could depose its successor. |
/// | `allow_log_reversion` | on | A follower that has lost its log catches up. |
///
/// Such a follower votes at once, although it has forgotten what it acknowledged. If the leader
/// fails before it has caught up, writes can be lost. To rule that out, remove it from the voters
/// first, or use `Replicated`.
///
/// Propose only commands that CBOR carries, which `chinwag::codec::CborCodec` can check. Any other
/// reaches no follower, and holds up all later ones. `Replicated` refuses them.
///
/// This crate needs one exact version of openraft. So use the re-export
/// `chinwag::raft::openraft`, and do not depend on `openraft` yourself. Lease reads are
/// unsafe: see [`RaftGroup::ELECTS_EARLY`]. Only `Replicated` has shards, group ids,
/// comparisons of snapshots, the `chinwag_raft_*` metrics, backups and pipelining.
///
/// ```rust
/// # use front_door as chinwag;
/// use std::collections::BTreeSet;
///
/// use chinwag::raft::openraft::storage::{RaftLogStorage, RaftStateMachine};
/// use chinwag::raft::openraft::{self, Config, EmptyNode, ReadPolicy};
/// use chinwag::raft::{OnNode, RaftGroup};
///
/// openraft::declare_raft_types!(
///     Types: D = String, R = (), Node = EmptyNode, AsyncRuntime = OnNode
/// );
///
/// impl RaftGroup for Types {
///     const SERVICE: &'static str = "notes.raft";
/// }
///
/// async fn run(
///     node: &chinwag::Node,
///     log: impl RaftLogStorage<Types>,
///     machine: impl RaftStateMachine<Types, SnapshotData = chinwag::Bytes>,
/// ) -> Result<(), Box<dyn std::error::Error>> {
///     let raft = chinwag::raft::start(node, Config::default(), log, machine).await?;
///     let calls = async {
///         raft.initialize(BTreeSet::from([1, 2, 3])).await?; // once, for a new group
///         // On the leader:
///         raft.client_write("a note".into()).await?;
///         raft.ensure_linearizable(ReadPolicy::ReadIndex).await?; // then read the state machine
///         Ok(())
///     };
///     node.runtime().scope(calls).await
/// }
/// ```
///
/// # Errors
/// See [`StartError`]. Nothing is left running.
pub async fn start<C, M>(
    node: &Node,
    config: Config,
    log: impl RaftLogStorage<C>,
    machine: M,
) -> Result<Raft<C, M>, StartError<C>>
where
    C: RaftGroup,
    M: RaftStateMachine<C, SnapshotData: SnapshotData>,
{
    let config = member::complete(config).map_err(StartError::Config)?;
    let names = ServiceNames::of::<C>();
    let member = Member::start(node.downgrade(), names, config, log, machine, None, None).await;
    let member = member.map_err(|error| match error {
        RaftError::APIError(refusal) => StartError::Config(refusal),
        RaftError::Fatal(failure) => StartError::Raft(failure),
    })?;

    let raft = member.raft.clone();
    if let Err(error) = node.add_service(member) {
        let _already_stopped = node.runtime().scope(raft.shutdown()).await;
        return Err(StartError::Service(error));
    }
    Ok(raft)
}

/// Stops what [`start`] started, and waits until openraft has ended. The node goes on.
pub async fn stop<C, M>(node: &Node, raft: &Raft<C, M>)
where
    C: RaftGroup,
    M: RaftStateMachine<C, SnapshotData: SnapshotData>,
{
    node.remove_service::<Member<C, M>>();
    let _already_stopped = node.runtime().scope(raft.shutdown()).await;
}

/// Why a member of a Raft group did not start.
#[derive(Debug)]
#[non_exhaustive]
pub enum StartError<C: RaftGroup> {
    /// openraft refuses the configuration.
    Config(ConfigError),
    /// openraft did not start, usually because its storage failed.
    Raft(Fatal<C>),
    /// The node has a service of the group's name already, or has ended.
    Service(AddServiceError),
}

impl<C: RaftGroup> StartError<C> {
    fn cause(&self) -> &(dyn std::error::Error + 'static) {
        match self {
            Self::Config(error) => error,
            Self::Raft(error) => error,
            Self::Service(error) => error,
        }
    }
}

impl<C: RaftGroup> fmt::Display for StartError<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the Raft group {:?} did not start: {}", C::SERVICE, self.cause())
    }
}

impl<C: RaftGroup> std::error::Error for StartError<C> {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        Some(self.cause())
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Waits until `is_met` returns true. It checks again whenever `changed` notifies its waiters.
#[cfg(feature = "redb")]
async fn wait_until(changed: &tokio::sync::Notify, is_met: impl Fn() -> bool) {
    loop {
        // The wait begins before the check, so that it misses no change between the two.
        let notified = changed.notified();
        if is_met() {
            return;
        }
        notified.await;
    }
}
