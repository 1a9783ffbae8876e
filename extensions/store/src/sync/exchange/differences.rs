//! [`Differences`]: finds the documents in which one keyspace differs from the peer's, and
//! transfers them (PROTOCOL.md §6.4).
//!
//! Suppose that A and B hold a million keys, and differ in one. Listing all of them would cost as
//! much as a copy. So the replicas compare the hash sums of ranges, as in a Merkle tree, and
//! descend only where the sums differ. The peer lists a range once that is small.
//!
//! A range is passed over only if its sums are equal. Differences are transferred once they fill a
//! message, which bounds memory use.

use std::collections::BTreeMap;
use std::mem::take;
use std::sync::atomic::Ordering::Relaxed;

use chinwag::{NodeId, Status, Timestamp};

use super::{Exchange, Surplus};
use crate::model::document::{Entry, Version};
use crate::model::key::Key;
use crate::model::limits::{BATCH_MAX, COMPARE_MAX, LISTED_MAX, RANGES_MAX};
use crate::model::range::{CHILDREN, DEPTH_MAX, Range, hash_of};
use crate::replica::documents::index::Listed;
use crate::replica::wire::{ArchivedCompared, Compare};

/// The pending work of an exchange in one keyspace: ranges to compare, and differences to transfer.
#[derive(Default)]
pub(super) struct Differences {
    /// The hash ranges that differ and must be compared in more detail, in ascending order.
    pub(super) compare: Vec<Range>,
    /// The hash ranges whose documents must be fetched from the peer.
    fetch: Vec<Range>,
    /// Keys that the peer lacks, or holds in an older version.
    surplus: Vec<Entry>,
}

impl Differences {
    /// Returns whether nothing is waiting to be fetched, sent or dropped. Ranges to compare may
    /// remain.
    pub(super) const fn is_moved(&self) -> bool {
        self.fetch.is_empty() && self.surplus.is_empty()
    }
}

impl Exchange<'_> {
    /// Sends one `Compare` request for the greatest pending ranges, and queues the differences that
    /// the reply shows. Subranges that start above the checkpoint `last` are skipped.
    pub(super) async fn compare_next(
        &self,
        name: &str,
        last: u64,
        differences: &mut Differences,
    ) -> Result<(), Status> {
        let first = differences.compare.len().saturating_sub(COMPARE_MAX);
        let ranges = differences.compare.split_off(first);
        let asked = ranges.iter().map(|range| (range.depth, range.start)).collect();
        let reply =
            self.transfer.ask(&Compare { keyspace: name.to_owned(), ranges: asked }).await?;
        if reply.len() != ranges.len() {
            return Err(self.replica.refuse("the number of answers"));
        }

        for (range, compared) in ranges.into_iter().zip(reply.iter()) {
            match compared {
                ArchivedCompared::Children(sums) => {
                    // Require exactly 16 sums of a range that can be split, or the descent might
                    // not end.
                    if sums.len() != CHILDREN || range.children().count() != CHILDREN {
                        return Err(self.replica.refuse("the number of sums"));
                    }

                    let open = range.children().take_while(|child| child.start <= last);
                    for (child, sum) in open.zip(sums.iter()) {
                        self.look(name, child, sum.to_native(), differences).await?;
                    }
                }
                ArchivedCompared::Listed(list) => {
                    // A range of one hash cannot be split, so its list may be longer.
                    let len_max = if range.depth == DEPTH_MAX { BATCH_MAX } else { LISTED_MAX };
                    if list.len() > len_max {
                        return Err(self.replica.refuse("the number of entries"));
                    }

                    let theirs = list.iter().map(listed_of).collect();
                    self.compare(name, range, theirs, differences).await?;
                }
            }
        }
        Ok(())
    }

    /// Compares the local hash sum of `range` with the peer's sum `theirs`. If they differ, queues
    /// the whole range for transfer when one side is empty, and otherwise for a finer comparison.
    pub(super) async fn look(
        &self,
        name: &str,
        range: Range,
        theirs: u64,
        differences: &mut Differences,
    ) -> Result<(), Status> {
        let ours = self.replica.documents.index(name, |index| index.sum(range));
        // Equal sums mean equal entries. But a sum of 0 stands for an empty range, and local
        // entries can add up to 0 by chance.
        if ours.sum == theirs && (theirs != 0 || ours.count == 0) {
            return Ok(());
        }

        if theirs == 0 {
            // The peer has nothing in this range, so it lacks every local entry.
            return self.missing(name, range, &BTreeMap::new(), differences).await;
        }
        // The local replica has nothing in this range, so a finer comparison would save nothing.
        if ours.count == 0 {
            if self.params.fetches {
                differences.fetch.push(range);
            }
            return self.move_some(name, differences).await;
        }

        // Both sides have entries here, and some of them may be equal.
        differences.compare.push(range);
        Ok(())
    }

    /// Compares `range` entry by entry with the peer's list `theirs`. Queues the peer's newer
    /// entries for fetching, and the newer local entries as surplus (to send or drop).
    async fn compare(
        &self,
        name: &str,
        range: Range,
        theirs: Vec<Listed>,
        differences: &mut Differences,
    ) -> Result<(), Status> {
        let mut by_hash = BTreeMap::<u64, Vec<Version>>::new();
        for Listed { hash, version } in theirs {
            if hash < range.start || hash > range.end() {
                return Err(self.replica.refuse("a hash of another range"));
            }
            by_hash.entry(hash).or_default().push(version);
        }

        for (hash, versions) in &by_hash {
            let ours = self.replica.documents.index(name, |index| index.list(Range::one(*hash)));
            let is_ours = |version: &Version| ours.iter().any(|entry| entry.version == *version);
            // If each side has one key with this hash, the greater version is newer. If keys
            // collide, all of them are fetched.
            let is_older = |version: &Version| {
                ours.len() == 1 && versions.len() == 1 && ours[0].version > *version
            };
            let is_wanted = |version: &Version| !is_ours(version) && !is_older(version);

            if self.params.fetches && versions.iter().any(is_wanted) {
                differences.fetch.push(Range::one(*hash));
                self.move_some(name, differences).await?;
            }
        }

        self.missing(name, range, &by_hash, differences).await
    }

    /// Adds to `differences.surplus` the local entries in `range` that the peer lacks or holds in
    /// an older version. `theirs` has the peer's versions by key hash. Transfers full batches on
    /// the way.
    async fn missing(
        &self,
        name: &str,
        range: Range,
        theirs: &BTreeMap<u64, Vec<Version>>,
        differences: &mut Differences,
    ) -> Result<(), Status> {
        // The surplus is neither sent nor dropped, so it need not be listed.
        if self.params.surplus == Surplus::Kept {
            return Ok(());
        }

        let mut after: Option<Key> = None;
        loop {
            let entries = self.replica.documents.keys(name, range, after.as_ref(), BATCH_MAX);
            let is_last = entries.len() < BATCH_MAX;
            after = entries.last().map(|entry| entry.key.clone());

            for entry in entries {
                match theirs.get(&hash_of(&entry.key)) {
                    // The peer holds this version.
                    Some(versions) if versions.contains(&entry.version) => {}

                    // The peer holds a newer version, which is certain only if it lists one key.
                    Some(versions) if versions.len() == 1 && versions[0] > entry.version => {}
                    _ => differences.surplus.push(entry),
                }
            }

            self.move_some(name, differences).await?;
            if is_last {
                return Ok(());
            }
        }
    }

    /// Transfers the pending differences if they fill a message, and otherwise does nothing.
    async fn move_some(&self, name: &str, differences: &mut Differences) -> Result<(), Status> {
        if differences.fetch.len() >= RANGES_MAX || differences.surplus.len() >= BATCH_MAX {
            self.move_all(name, differences).await?;
        }
        Ok(())
    }

    /// Fetches the pending ranges, and then sends or drops the surplus as the parameters say.
    pub(super) async fn move_all(
        &self,
        name: &str,
        differences: &mut Differences,
    ) -> Result<(), Status> {
        let fetch = take(&mut differences.fetch);
        let mut surplus = take(&mut differences.surplus);
        for ranges in fetch.chunks(RANGES_MAX) {
            self.transfer.fetch(name, ranges).await?;
        }

        // The watermark does not apply to the replica's own unsettled writes, because this may be
        // their only copy.
        let state = self.replica.standing.state();
        let is_unsettled =
            |entry: &Entry| state.participants().is_unsettled(state.own_id(), entry.version);

        match self.params.surplus {
            Surplus::Kept => {}
            Surplus::Sent(watermark) => {
                surplus.retain(|entry| entry.version.stamp > watermark || is_unsettled(entry));
                for entries in surplus.chunks(BATCH_MAX) {
                    let keys = entries.iter().map(|entry| entry.key.clone()).collect();
                    self.transfer.push(name, keys).await?;
                }
            }
            Surplus::Dropped(watermark) => {
                // Tombstones stay, because they cannot revive a deleted key.
                surplus.retain(|entry| !entry.is_tombstone && !is_unsettled(entry));
                let documents = surplus.into_iter().map(|entry| (entry.key, entry.version));

                // Only the documents that were not handed over count as lost.
                let handed_over_at = state.registry.handed_over_at;
                let (older, newer) =
                    documents.partition(|(_, version)| version.stamp <= handed_over_at);
                self.replica.drop_zombies(name, older, watermark).await?;
                let lost = self.replica.drop_zombies(name, newer, watermark).await?;
                self.lost.fetch_add(lost, Relaxed);
            }
        }
        Ok(())
    }
}

/// Converts an entry of a `Compare` reply: a key hash, a timestamp and the writer's node id.
fn listed_of(entry: &rkyv::Archived<(u64, u64, u64)>) -> Listed {
    let hash = entry.0.to_native();
    let stamp = Timestamp::from_raw(entry.1.to_native());
    let node = NodeId::new(entry.2.to_native());
    Listed { hash, version: Version { stamp, node } }
}
