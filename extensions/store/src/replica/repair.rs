//! [`repair`]: fixes a storage that holds timestamps from a very wrong clock (PROTOCOL.md §6.7).
//!
//! Suppose that A runs alone with a clock that is a year ahead, and writes `k`. The clock is then
//! corrected, and B joins. B refuses stamps that are over a day ahead, so `k` cannot spread. And
//! the greater version wins, so no write of `k` on B replaces it on A. The two replicas differ for
//! a year. A GC watermark from that clock makes peers refuse A's ledger in the same way.
//!
//! A finished repair has lost no value, and has changed no document with an acceptable stamp.
//!
//! It runs while the store is closed. It resets the impossible values in the ledger, and *restamps*
//! each document that is too far ahead: the document gets a current stamp. Within a keyspace, the
//! restamped documents keep their order.
//!
//! The [glossary](crate::glossary) defines the other terms.

use std::collections::BTreeSet;

use chinwag::Timestamp;
use chinwag::protocol::time::WallTime;

use crate::model::document::{Document, Version};
use crate::model::key::Key;
use crate::model::limits::{BATCH_MAX, STAMP_AHEAD_MAX};
use crate::replica::error::OpenError;
use crate::roster::ledger::{self, Ledger};
use crate::roster::raw::later;
use crate::storage::Storage;
use crate::storage::any::StorageError;

/// The changes that [`repair`] made.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Repaired {
    /// The number of documents and tombstones that got a new timestamp, because theirs was too far
    /// in the future.
    pub restamped: usize,
    /// Whether the saved cluster state held an impossible timestamp or counter, which was reset.
    pub roster: bool,
}

/// Repairs a storage that holds timestamps from a very wrong clock. Documents stamped too far in
/// the future get current timestamps. Impossible purge records (a GC watermark, a horizon or a
/// generation) are reset. `wall` is the current time from a correct clock. No document is lost, and
/// valid data is not changed.
///
/// The store must not be open. Copy its file first: if the process is killed during the repair,
/// documents with wrong timestamps can be lost.
///
/// # Steps
/// These steps lose no documents:
///
/// 1. Correct the clocks.
/// 2. Stop all replicas, because a running one would spread the bad values again.
/// 3. Copy each storage file, in case the repair is interrupted.
/// 4. Call this function on each, with the correct time. Repair the replica that you trust most
///    last: its values win for the affected keys.
/// 5. Start the replicas.
///
/// # Errors
/// [`OpenError::Storage`] if the storage failed, and [`OpenError::Mark`] if the saved cluster state
/// cannot be decoded.
pub async fn repair(storage: &impl Storage, wall: WallTime) -> Result<Repaired, OpenError> {
    let failed = |error| OpenError::Storage(StorageError::new(error));
    let mut repaired = Repaired::default();

    if let Some(mark) = storage.load_mark(ledger::MARK).await.map_err(failed)? {
        let mut ledger = Ledger::from_mark(mark).ok_or(OpenError::Mark)?;
        if ledger.reset_impossible_values(wall) {
            storage.save_mark(ledger::MARK, ledger.to_mark()).await.map_err(failed)?;
            repaired.roster = true;
        }
    }

    for keyspace in storage.keyspaces().await.map_err(failed)? {
        repaired.restamped += restamp(storage, &keyspace, wall).await.map_err(failed)?;
    }
    Ok(repaired)
}

/// Gives current timestamps to the documents stamped more than `STAMP_AHEAD_MAX` after `wall`,
/// keeping their order. Returns the number of such documents.
async fn restamp<S: Storage>(
    storage: &S,
    keyspace: &str,
    wall: WallTime,
) -> Result<usize, S::Error> {
    let misdated = find_later_than(storage, keyspace, later(wall, STAMP_AHEAD_MAX)).await?;
    let count = misdated.len();
    let now = Timestamp::at(wall).get();

    for ((version, key), offset) in misdated.into_iter().zip(1_u64..) {
        let found = storage.get(keyspace, std::slice::from_ref(&key)).await?;
        let Some(document) = found.into_iter().next().flatten() else {
            continue;
        };

        // The offset keeps the order of the writes, because `misdated` is sorted by version.
        let stamp = Timestamp::from_raw(now.saturating_add(offset)).min(Timestamp::MAX);
        let restamped = Document { version: Version { stamp, ..version }, ..document };

        // A merge keeps the greater version, so the old document must go first.
        storage.purge(keyspace, &[(key.clone(), version)]).await?;
        storage.merge(keyspace, vec![(key, restamped)]).await?;
    }
    Ok(count)
}

/// Returns the versions and keys of the entries with a stamp above `stamp_max`, tombstones
/// included. They are sorted oldest first, so that restamping keeps the order of the writes.
async fn find_later_than<S: Storage>(
    storage: &S,
    keyspace: &str,
    stamp_max: Timestamp,
) -> Result<BTreeSet<(Version, Key)>, S::Error> {
    let mut found = BTreeSet::new();
    let mut after = None;
    loop {
        // A page begins after the key `after`, in key order. Only the last page is short.
        let entries = storage.scan(keyspace, after.as_ref(), BATCH_MAX).await?;
        let is_last_page = entries.len() < BATCH_MAX;
        after = entries.last().map(|entry| entry.key.clone());

        let misdated = entries.into_iter().filter(|entry| entry.version.stamp > stamp_max);
        found.extend(misdated.map(|entry| (entry.version, entry.key)));
        if is_last_page {
            return Ok(found);
        }
    }
}

#[cfg(test)]
mod tests;
