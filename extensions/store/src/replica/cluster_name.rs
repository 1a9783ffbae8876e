//! [`ClusterName`]: the name of the cluster that a storage belongs to (PROTOCOL.md §6.1.10).
//!
//! Suppose that a node of the cluster "staging" starts with a file from "production". Its peers
//! would take it for the other side of a partition, and merge the two stores.
//!
//! So a storage saves the name of its cluster in a *mark*, a metadata record, and a node of another
//! cluster neither opens nor changes it. The name is saved only once the replica is ready and in
//! use. Otherwise a first start under a mistyped name would lock out the right name.

use std::sync::atomic::{AtomicBool, Ordering};

use chinwag::extension::NodeExt;
use chinwag::{Bytes, Node};

use super::{Failure, OpenError, Replica};
use crate::storage::any::AnyStorage;

/// The name of the mark that holds the cluster's name, as UTF-8.
const MARK: &str = "v1.cluster";

/// Whether the storage has saved the name of its node's cluster. A storage with another name is
/// never opened.
pub(super) struct ClusterName {
    is_saved: AtomicBool,
}

impl ClusterName {
    /// Fails if `storage` has the name of another cluster than that of `node`.
    pub(super) async fn check(node: &Node, storage: &dyn AnyStorage) -> Result<Self, OpenError> {
        let saved = storage.load_mark(MARK).await.map_err(OpenError::Storage)?;
        if let Some(saved) = &saved
            && saved != node.cluster_name()
        {
            let saved = String::from_utf8_lossy(saved).into_owned();
            return Err(OpenError::OtherCluster { saved, own: node.cluster_name().to_owned() });
        }
        Ok(Self { is_saved: saved.is_some().into() })
    }
}

impl Replica {
    /// Gives the storage the name of the cluster, once that is known to be the right one.
    pub(crate) async fn save_cluster_name(&self) -> Result<(), Failure> {
        // Under a mistyped name, a replica meets no other. It then stays unready, or it is ready
        // alone but stays new, because it has neither written nor voted.
        let is_known = self.standing.is_ready() && !self.standing.is_new();
        if !is_known || self.cluster_name.is_saved.load(Ordering::Relaxed) {
            return Ok(());
        }

        let name = Bytes::from(self.node()?.cluster_name().to_owned());
        self.disk.save_mark(MARK, name).await?;
        self.cluster_name.is_saved.store(true, Ordering::Relaxed);
        Ok(())
    }
}
