//! Removes entries from the local storage: the tombstones of a purge, and the zombies of a joining
//! replica (PROTOCOL.md §6.5.3, §6.5.6). The callers in `sync` choose the entries.
//!
//! Either removal can race with a write:
//!
//! - C sends `k` to A, and the message is delayed. A user deletes `k`, and A purges the tombstone.
//!   The message arrives, no tombstone wins over it, and `k` is back.
//! - C was forgotten, and has missed the purge of `k`. It joins again, and searches its index for
//!   *zombies*, the old documents that a voter lacks. A copy of `k` that is still on its way to C's
//!   disk escapes that search, and spreads once C votes.
//!
//! The invariant is that a write is either in the index before a removal begins, or is checked
//! against that removal's sequence numbers or GC watermark.
//!
//! So each removal holds the *fence*, the lock that excludes all writes of documents. A purge first
//! records the sequence numbers below which it refuses messages, and only then removes its
//! tombstones. Zombie removal first raises the watermark, and then waits for the running writes.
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
    /// refused as stale if their sequence number is below its entry in `seqnos`
    /// (PROTOCOL.md §6.5.3).
    ///
    /// Returns the number of tombstones that were purged. Returns `None` and purges nothing if the
    /// fence cannot track so many nodes.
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
            // If the fence cannot refuse the delayed messages, only the tombstones can stop them.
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

    /// Drops those of `documents` that are stamped at or before `stamp_max`, because the voters may
    /// have deleted and purged them without this replica (PROTOCOL.md §6.5.6). Drops nothing unless
    /// the replica is still joining. Returns the number of documents that were dropped.
    pub(crate) async fn drop_zombies(
        self: &Arc<Self>,
        keyspace: &str,
        mut documents: Vec<(Key, Version)>,
        stamp_max: Timestamp,
    ) -> Result<usize, Failure> {
        let replica = self.clone();
        let keyspace = keyspace.to_owned();

        let dropping = async move {
            let removing = replica.documents.begin_removing().await;
            // The replica may have become a founding voter meanwhile, and a voter drops nothing.
            if !replica.standing.is_joining() {
                return Ok(0);
            }
            // A later document is not known to be purged, so it may be a write that has not spread.
            documents.retain(|(_, version)| version.stamp <= stamp_max);

            // The vetting mark claims that this replica has all `LocalQuorum` writes of its data
            // centre. A dropped document may be such a write, so the mark is voided first
            // (PROTOCOL.md §6.8.5).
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
