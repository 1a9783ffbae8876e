//! Removes tombstones that are no longer needed, and documents that others have deleted.
//!
//! The [glossary](crate::glossary) defines the terms.

use std::sync::Arc;

use chinwag::protocol::time::{WallTime, nanos};
use chinwag::{Bytes, NodeId, Timestamp};

use super::wire::ReadTurn;
use super::{Failure, Replica};
use crate::model::document::Version;
use crate::model::key::Key;
use crate::storage::any::StorageError;

impl Replica {
    /// Returns the latest tombstone timestamp that this replica agrees to purge: half of its
    /// `purge_after` ago (PROTOCOL.md §6.5.3). The other half allows for clock differences.
    pub(crate) fn purged_before(&self) -> Result<Timestamp, Failure> {
        let wall = self.node()?.now().wall.as_nanos();
        let age = nanos(self.config.purge_after / 2);
        Ok(Timestamp::at(WallTime::from_nanos(wall.saturating_sub(age))))
    }

    /// Purges tombstones that all keepers have held. From now on, a node's messages are refused
    /// as stale if their turn is below its entry in `turns` (PROTOCOL.md §6.5.3).
    ///
    /// Returns the number purged, or `None` without purging if there are too many nodes to track.
    /// The gate could then not refuse their stale messages, so the tombstones must stay.
    pub(crate) async fn purge(
        self: &Arc<Self>,
        keyspace: &str,
        tombstones: Vec<(Key, Version)>,
        turns: Vec<(NodeId, ReadTurn)>,
    ) -> Result<Option<usize>, Failure> {
        let replica = self.clone();
        let keyspace = keyspace.to_owned();

        let purge = async move {
            let mut removing = replica.documents.begin_removing().await;
            if !removing.require_turns(turns, |node| replica.standing.is_live(node)) {
                return Ok(None);
            }

            let count = removing.remove_tombstones(&keyspace, tombstones).await?;
            replica.counters().purged += count as u64;
            Ok::<_, StorageError>(Some(count))
        };
        Ok(self.to_the_end(purge).await??)
    }

    /// Raises the floor before a joining replica cleanses itself. Then waits for the writes that
    /// were admitted under the old floor, so that cleansing sees them (PROTOCOL.md §6.5.6).
    pub(crate) async fn raise_floor(&self, floor: Timestamp) -> Result<(), Failure> {
        self.amend(|state| state.raise_floor(floor)).await?;
        drop(self.documents.begin_removing().await);
        Ok(())
    }

    /// Drops the `documents` stamped at or before `horizon`, which others may have deleted and
    /// purged while this replica was not a voter (PROTOCOL.md §6.5.6). Drops nothing unless
    /// the replica is still joining. Returns the number dropped.
    pub(crate) async fn cleanse(
        self: &Arc<Self>,
        keyspace: &str,
        mut documents: Vec<(Key, Version)>,
        horizon: Timestamp,
    ) -> Result<usize, Failure> {
        let replica = self.clone();
        let keyspace = keyspace.to_owned();

        let cleanse = async move {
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
        Ok(self.to_the_end(cleanse).await??)
    }
}
