//! The name of the cluster that a file belongs to.

use std::io;

use chinwag::Node;
use chinwag::extension::NodeExt;

use crate::log::MetadataKey;
use crate::{RedbLog, ReplicaError};

/// Fails if `log` has the name of another cluster than that of `node`.
pub(crate) fn check(node: &Node, log: &RedbLog) -> Result<(), ReplicaError> {
    match log.metadata::<String>(MetadataKey::Cluster)? {
        Some(saved) if saved != node.cluster_name() => {
            Err(ReplicaError::OtherCluster { saved, own: node.cluster_name().to_owned() })
        }
        _ => Ok(()),
    }
}

/// Gives `log` the name of the cluster of `node`, unless it has one.
pub(crate) fn save(node: &Node, log: &RedbLog) -> io::Result<()> {
    if log.metadata::<String>(MetadataKey::Cluster)?.is_some() {
        return Ok(());
    }
    log.save_metadata_later(MetadataKey::Cluster, &node.cluster_name().to_owned())
}
