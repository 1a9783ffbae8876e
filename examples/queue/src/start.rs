//! The start of a process, which `main` and the simulated tests share.

use std::net::SocketAddr;
use std::path::Path;

use chinwag::Secret;
use chinwag::admin::Admin;
use chinwag::raft::Replicated;
use chinwag::tokio::Node;

use crate::Error;
use crate::jobs::Jobs;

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

/// Starts the node, which joins in the background.
///
/// # Errors
/// A setting is invalid, or the port is taken.
pub async fn start_node(settings: NodeSettings) -> Result<Node, Error> {
    let NodeSettings { id, listen, seeds, secret } = settings;
    let builder = Node::builder(id, listen).cluster("queue").seeds([seeds]);
    let node = builder.secret(secret).start().await?;
    node.add_extension(Admin::default()).await?; // for the tool `chinwag`
    Ok(node)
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
        "the jobs are recovered, and only this node has them; start the others, and run \
         `chinwag raft voters queue.jobs --set 1,2,3`"
    );
    Ok(())
}
