//! Removes tombstones that are no longer needed, and documents that others have deleted.
//!
//! The [glossary](crate::glossary) defines the terms.

use std::sync::Arc;

use chinwag::{Bytes, NodeId, Timestamp};

use super::wire::Seqno;
use super::{Failure, Replica};
use crate::model::document::Version;
use crate::model::key::Key;
use crate::roster::raw::earlier;
use crate::storage::any::StorageError;

impl Replica {
    /// Returns the latest tombstone timestamp that this replica agrees to purge: half of its
    /// `purge_after` ago (PROTOCOL.md §6.5.3). The other half allows for clock differences.
    pub(crate) fn purged_before(&self) -> Result<Timestamp, Failure> {
        Ok(earlier(self.node()?.now().wall, self.config.purge_after / 2))
    }

    /// Purges tombstones that all participants have held. From now on, a node's messages are
    /// refused as stale if their sequence number is below its entry in `seqnos` (PROTOCOL.md
    /// §6.5.3).
    ///
    /// Returns the number purged, or `None` without purging if there are too many nodes to track.
    /// The fence could then not refuse their stale messages, so the tombstones must stay.
    pub(crate) async fn purge(
        self: &Arc<Self>,
        keyspace: &str,
        tombstones: Vec<(Key, Version)>,
        seqnos: Vec<(NodeId, Seqno)>,
    ) -> Result<Option<usize>, Failure> {
        let replica = self.clone();
        let keyspace = keyspace.to_owned();

        let purge = async move {
            let mut removing = replica.documents.begin_removing().await;
            if !removing.require_seqnos(seqnos, |node| replica.standing.is_live(node)) {
                return Ok(None);
            }

            let count = removing.remove_tombstones(&keyspace, tombstones).await?;
            replica.counters().purged += count as u64;
            Ok::<_, StorageError>(Some(count))
        };
        Ok(self.to_the_end(purge).await??)
    }

    /// Raises the watermark before a joining replica drops its zombies. Then waits for the writes
    /// that were admitted under the old watermark, so that zombie removal sees them (PROTOCOL.md
    /// §6.5.6).
    pub(crate) async fn raise_watermark(&self, watermark: Timestamp) -> Result<(), Failure> {
        self.amend(|state| state.raise_watermark(watermark)).await?;
        drop(self.documents.begin_removing().await);
        Ok(())
    }

    /// Drops the `documents` stamped at or before `horizon`, which others may have deleted and
    /// purged while this replica was not a voter (PROTOCOL.md §6.5.6). Drops nothing unless
    /// the replica is still joining. Returns the number dropped.
    pub(crate) async fn drop_zombies(
        self: &Arc<Self>,
        keyspace: &str,
        mut documents: Vec<(Key, Version)>,
        horizon: Timestamp,
    ) -> Result<usize, Failure> {
        let replica = self.clone();
        let keyspace = keyspace.to_owned();

        let dropping = async move {
            let removing = replica.documents.begin_removing().await;
            // The replica may have become a founding voter meanwhile, and a voter drops nothing.
            if !replica.standing.is_joining() {
                return Ok(0);
            }
            documents.retain(|(_, version)| version.stamp <= horizon);

            // One of them may be a write that only a sick voter could give back, so the replica
            // no longer counts as vetted.
            if !documents.is_empty() && !replica.standing.load_vetting().await?.is_empty() {
                replica.standing.save_vetting(Bytes::new()).await?;
            }

            let count = removing.remove(&keyspace, documents).await?;
            replica.counters().dropped += count as u64;
            Ok::<_, StorageError>(count)
        };
        Ok(self.to_the_end(dropping).await??)
    }
}
