//! The start of a process, which `main` and the simulated tests share.

use std::net::SocketAddr;

use chinwag_admin::Admin;
use chinwag_openraft::RedbLog;
use chinwag_store::Storage;
use chinwag_tokio::{Nearest, Node, Secret};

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

/// Starts the node, and returns it with the future that starts its queue. That future waits for a
/// majority, so the caller can answer health checks meanwhile.
///
/// # Errors
/// A setting is invalid, or the port is taken.
pub async fn start(
    settings: NodeSettings,
    log: RedbLog,
    disk: impl Storage,
) -> Result<(Node, Starting), Error> {
    let NodeSettings { id, listen, seeds, secret } = settings;
    let builder = Node::builder(id, listen).cluster("queue").seeds([seeds]);
    let node = builder.selector(Nearest).secret(secret).start().await?;
    let starting = Queue::start(&node, log, disk);
    node.add_extension(Admin::default()).await?; // for the tool `chinwag`
    Ok((node, starting))
}
