//! Collects receipts while purges wait, so that a voter which dies meanwhile holds back only the
//! tombstones that it lacks (PROTOCOL.md §6.5.8).
//!
//! A tombstone is purged only once every *participant* has held it, that is, every replica that may
//! hold the only copy of a write. Suppose that C dies, and the key `k` is then deleted. A and B
//! hold the tombstone, but its purge waits for C. Before C is given up, B dies too, and can no
//! longer confirm that it holds the tombstone. If absences keep overlapping, nothing is ever
//! purged.
//!
//! A *receipt* is a confirmation in advance. The invariant is that a replica has a participant's
//! receipt for a tombstone only if that participant has durably held the tombstone or something
//! newer. The receipts come with a sequence number, by which a purge fences off the participant's
//! earlier messages.
//!
//! Once a purge is overdue by a sixteenth of `forget_after`, each voter asks every other live voter
//! for its receipts, and for those that it has of absent participants. It asks only about
//! tombstones older than `purge_after`. An answer counts only if both sides hold the same roster
//! and list of participants. Receipts are kept in memory, so losing them only delays purges.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chinwag::protocol::time::Instant;
use chinwag::{Code, NodeId, Status, Timestamp};
use futures_lite::future::yield_now;
use futures_util::future::join_all;

use super::service::StoreService;
use super::shared::{Shared, UPKEEP_EVERY};
use crate::model::document::Version;
use crate::model::key::Key;
use crate::replica::wire::{AskReceipts, Named, ReceiptsReply};
use crate::replica::{Failure, Replica};
use crate::roster::participants::ReplicaId;
use crate::roster::raw::earlier;
use crate::roster::receipts::TombstoneId;
use crate::roster::replica_set::ReplicaSet;
use crate::roster::summary::ReplicaSummary;

/// The number of times that a voter is asked in each `forget_after`. The first time comes when a
/// purge is overdue by one such period, so that restarts and short outages cause no traffic.
const ROUNDS: u32 = 16;

/// A participant, and a live voter that is this participant or may have its receipts.
type ReceiptSource = (ReplicaId, NodeId);

/// Asks each source as soon as it appears, and then periodically, until the store is closed.
pub(crate) async fn run(shared: Arc<Shared>) -> Result<(), Failure> {
    let replica = &*shared.replica;
    let period = (shared.config.absence_max() / ROUNDS).max(UPKEEP_EVERY);
    let mut not_before = BTreeMap::<ReceiptSource, Instant>::new();
    loop {
        let changed = replica.standing.changed();
        let now = replica.node()?.now().mono;
        let state = replica.standing.state();
        let overdue = replica.purge_overdue();

        // Receipts are needed only while a purge is overdue, and only from replicas that are still
        // participants.
        replica.standing.receipts().retain(|participant, _| {
            !overdue.is_zero() && state.participants().record(*participant).is_open()
        });

        not_before.retain(|_, time| now < *time);
        // Only a voter can coordinate a purge, so no other replica needs receipts.
        let mut due = if overdue >= period && state.is_voting() {
            replica.standing.replicas(sources)?
        } else {
            Vec::new()
        };
        due.retain(|source| !not_before.contains_key(source));

        let results = join_all(due.iter().map(|source| collect(replica, *source))).await;
        if results.iter().any(Result::is_ok) {
            drop_outdated(replica).await;
        }

        for (source, result) in due.iter().zip(results) {
            // A source that has failed is asked again soon, because its receipts are still missing.
            let pause = if result.is_err() { UPKEEP_EVERY } else { period };
            not_before.insert(*source, now + pause);
        }

        shared.pause(changed, now + UPKEEP_EVERY).await?;
    }
}

/// Returns the sources of receipts: each other live voter for its own, and for those of each absent
/// participant. A voter with another roster or list of participants is left out, because its answer
/// would not count.
fn sources(replicas: &ReplicaSet<'_>) -> Vec<ReceiptSource> {
    let mut sources = Vec::new();
    for (participant, _) in replicas.state.participants().open() {
        for voter in replicas.voting_peers().filter(|peer| replicas.agrees(peer)) {
            if participant.id == voter.id || !replicas.is_live(participant.id) {
                sources.push((participant, voter.id));
            }
        }
    }
    sources
}

/// Asks `voter` for the receipts of `participant` that the local replica lacks.
async fn collect(replica: &Replica, (participant, voter): ReceiptSource) -> Result<(), Status> {
    let client = replica.node()?.client::<StoreService>(voter).timeout(replica.config.timeout);

    // A receipt is for a tombstone that is old enough to be purged. Before that, the participant
    // may still learn of a replica that has written an older document, and for which the purge must
    // wait.
    let last = earlier(replica.node()?.now().wall, replica.config.purge_after);

    for keyspace in replica.documents.keyspaces() {
        for mut batch in replica.documents.tombstones(&keyspace, last) {
            if let Some(held) = replica.standing.receipts().get(&participant) {
                batch.retain(|tombstone| !held.contains(&keyspace, tombstone));
            }
            // Nothing is left to ask. The task yields, because many such batches would starve the
            // others.
            if batch.is_empty() {
                yield_now().await;
                continue;
            }

            let id = participant.id.get();
            let storage = participant.storage.0;
            let tombstones = Named::all_of(&batch);
            let question = AskReceipts { id, storage, keyspace: keyspace.clone(), tombstones };
            let reply = client.request::<AskReceipts>(&question).send().await?;

            // The voter has no receipts of this participant at all.
            let Some(receipts) = reply.body.as_ref() else { return Ok(()) };
            if receipts.are_held.len() != batch.len() {
                return Err(replica.refuse("the number of receipts"));
            }
            // With another list, the voter may know of a further participant that a purge here
            // would overlook.
            let state = replica.standing.state();
            let summary = replica.checked(ReplicaSummary::of(&reply.headers))?;
            if !state.agrees(&summary) {
                return Err(Status::new(
                    Code::AppError,
                    "it holds another roster or other keepers",
                ));
            }

            let mut all = replica.standing.receipts();
            let held = all.entry(participant).or_default();
            for (tombstone, is_held) in batch.iter().zip(receipts.are_held.iter()) {
                if *is_held {
                    held.tombstones.insert(TombstoneId::of(&keyspace, tombstone));
                }
            }
            held.seqno = held.seqno.max(receipts.seqno.check());
        }
    }
    Ok(())
}

/// Drops the receipts of the tombstones that were purged or overwritten.
async fn drop_outdated(replica: &Replica) {
    let mut present = BTreeSet::new();
    for keyspace in replica.documents.keyspaces() {
        for batch in replica.documents.tombstones(&keyspace, Timestamp::MAX) {
            present.extend(batch.iter().map(|tombstone| TombstoneId::of(&keyspace, tombstone)));
            yield_now().await;
        }
    }

    for held in replica.standing.receipts().values_mut() {
        held.tombstones = &held.tombstones & &present;
    }
}

/// Answers a request for receipts: returns which of the `tombstones` the `participant` holds.
/// Returns `None` if the local replica has no receipts of it.
pub(super) fn answer(
    replica: &Replica,
    participant: ReplicaId,
    keyspace: &str,
    tombstones: &[(Key, Version)],
) -> Result<Option<ReceiptsReply>, Failure> {
    let state = replica.standing.state();
    // A voter gives its own receipts from its index. A newer version is as good as the tombstone.
    if participant == state.own_id() && state.is_voting() {
        let are_held = replica.documents.index(keyspace, |index| {
            tombstones.iter().map(|(key, version)| index.version(key) >= Some(*version)).collect()
        });
        return Ok(Some(ReceiptsReply { are_held, seqno: replica.standing.seqno()? }));
    }

    // For any other participant, the replica passes on the receipts that it has collected.
    let receipts = replica.standing.receipts();
    let Some(held) = receipts.get(&participant) else { return Ok(None) };
    let are_held = tombstones.iter().map(|tombstone| held.contains(keyspace, tombstone)).collect();
    Ok(Some(ReceiptsReply { are_held, seqno: held.seqno }))
}
