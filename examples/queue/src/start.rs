//! The start of a process, which `main` and the simulated tests share.

use std::net::SocketAddr;
use std::path::Path;

use chinwag_admin::Admin;
use chinwag_openraft::{RedbLog, Replicated};
use chinwag_store::{Storage, StoreExtension};
use chinwag_tokio::{Nearest, Node, Secret};

use crate::jobs::Jobs;
use crate::{Error, Queue, Starting};

/// The settings with which a node joins its cluster.
pub struct NodeSettings {
    /// The node's id. The nodes 1, 2 and 3 vote.
    pub id: u64,
    /// The address of its TCP and UDP sockets.
    pub listen: SocketAddr,
    /// The members to join through, as `host:port`, separated by commas.
    pub seeds: String,
    /// The cluster's secret.
    pub secret: Secret,
}

/// Whether a node without data may create an empty Raft group and an empty store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// It may create both, as the first deployment must.
    Found,
    /// It creates neither, and waits for the nodes that have the data.
    Join,
    /// Its jobs come from [`recover`]. It may create the store, which a backup of jobs lacks.
    Recover,
}

/// Calls [`start_with`] for a first deployment.
///
/// # Errors
/// As [`start_with`].
pub async fn start(
    settings: NodeSettings,
    log: RedbLog,
    disk: impl Storage,
) -> Result<(Node, Starting), Error> {
    start_with(settings, log, disk, Mode::Found).await
}

/// Starts the node, and returns it with the future that starts its queue. That future waits for a
/// majority, so the caller can answer health checks meanwhile.
///
/// # Errors
/// A setting is invalid, or the port is taken.
pub async fn start_with(
    settings: NodeSettings,
    log: RedbLog,
    disk: impl Storage,
    mode: Mode,
) -> Result<(Node, Starting), Error> {
    let NodeSettings { id, listen, seeds, secret } = settings;
    let builder = Node::builder(id, listen).cluster("queue").seeds([seeds]);
    let node = builder.selector(Nearest).secret(secret).start().await?;
    let store = StoreExtension::new(disk);
    let starting = Queue::start_in_mode(node.clone().into(), log, store, mode);
    node.add_extension(Admin::default()).await?; // for the tool `chinwag`
    Ok((node, starting))
}

/// Copies the jobs from a backup or a stopped node's log into the new log `to`. That log belongs to
/// a new Raft group, whose only voter is the node `id`.
///
/// # Errors
/// `from` cannot be read or is not a file of this queue, or `to` exists.
pub async fn recover(from: &Path, to: &Path, id: u64) -> Result<(), Error> {
    if to.exists() {
        let advice = "move it away, or start without `--recover` if it is already recovered";
        return Err(format!("{} exists; {advice}", to.display()).into());
    }
    let end = Replicated::recover(from, to, id, Jobs::default()).await?;
    tracing::warn!(
        end.term,
        end.index,
        end.was_catching_up,
        "the jobs are recovered, and only this node has them; start the others with `--join`, and \
         run `chinwag raft voters queue.jobs --set 1,2,3`"
    );
    Ok(())
}
