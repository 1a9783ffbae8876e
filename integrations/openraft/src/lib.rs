#![doc = include_str!("../README.md")]
//!
//! ```text
//!   openraft --> network --> Client ~~~~> service --> openraft of the peer
//!      ^  ^
//!      |  +-- runtime: the node's time, tasks and randomness
//!      +----- failover: the node's events
//! ```
//!
//! This crate stores nothing, and it does not change who votes: a death in chinwag's view never
//! removes a voter.
#![forbid(unsafe_code)]

/// The example of the guide, compiled.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/raft.md")]
struct Guide;

mod failover;
mod group;
mod methods;
mod network;
pub mod runtime;
mod service;
mod transfer;

use std::fmt;
use std::sync::Arc;

use chinwag::{AddServiceError, Node};
pub use openraft;
use openraft::errors::Fatal;
use openraft::storage::{RaftLogStorage, RaftStateMachine};
use openraft::{Config, ConfigError, Raft};

pub use crate::group::RaftGroup;
use crate::network::Network;
pub use crate::runtime::OnNode;
use crate::service::RaftService;
pub use crate::transfer::{Chunks, SnapshotData};

/// Starts this node's member of the group `C`. It runs until [`stop`], or until the node ends.
///
/// With the runtime [`OnNode`], call the returned `Raft` from a handler or a task of the node.
/// Elsewhere, wrap the call in `node.runtime().scope(..)`.
///
/// `Config::enable_leader_restore` is off unless you set it. With it, a leader that restarts
/// quickly leads on without an election, and gives stale reads unless its log saves the commit
/// index.
///
/// # Errors
/// See [`StartError`]. Nothing is left running.
pub async fn start<C, M>(
    node: &Node,
    mut config: Config,
    log: impl RaftLogStorage<C>,
    machine: M,
) -> Result<Raft<C, M>, StartError<C>>
where
    C: RaftGroup,
    M: RaftStateMachine<C, SnapshotData: SnapshotData>,
{
    config.enable_leader_restore.get_or_insert(false);
    let config = Arc::new(config.validate().map_err(StartError::Config)?);
    let (runtime, network) = (node.runtime(), Network::<C, M>::new(node.downgrade()));
    let raft = runtime.scope(Raft::new(node.id().get(), config, network, log, machine)).await;
    let raft = raft.map_err(StartError::Raft)?;
    if let Err(error) = node.add_service(RaftService(raft.clone())) {
        let _already_stopped = runtime.scope(raft.shutdown()).await;
        return Err(StartError::Service(error));
    }
    if C::ELECTS_EARLY {
        node.spawn(failover::watch(raft.clone(), node.watch(), runtime));
    }
    Ok(raft)
}

/// Stops what [`start`] started, and waits until openraft has ended. The node goes on.
pub async fn stop<C, M>(node: &Node, raft: &Raft<C, M>)
where
    C: RaftGroup,
    M: RaftStateMachine<C, SnapshotData: SnapshotData>,
{
    node.remove_service::<RaftService<C, M>>();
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
