//! Collects receipts while purges wait, so that a voter which dies meanwhile holds back only the
//! tombstones that it lacks (PROTOCOL.md §6.5.8).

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

/// How often in each `forget_after` a voter is asked. The first time comes when a purge is overdue
/// by one such period, so that restarts and short outages cause no traffic.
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

        // Receipts are needed only while a purge is overdue, and only from open records.
        replica.standing.receipts().retain(|participant, _| {
            !overdue.is_zero() && state.participants().record(*participant).is_open()
        });

        not_before.retain(|_, time| now < *time);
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
            let pause = if result.is_err() { UPKEEP_EVERY } else { period };
            not_before.insert(*source, now + pause);
        }

        shared.pause(changed, now + UPKEEP_EVERY).await?;
    }
}

/// Pairs each live voter with itself, and with each absent participant.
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

    // Until then, the participant may still meet the writer of an older document.
    let last = earlier(replica.node()?.now().wall, replica.config.purge_after);

    for keyspace in replica.documents.keyspaces() {
        for mut batch in replica.documents.tombstones(&keyspace, last) {
            if let Some(held) = replica.standing.receipts().get(&participant) {
                batch.retain(|tombstone| !held.contains(&keyspace, tombstone));
            }
            if batch.is_empty() {
                yield_now().await;
                continue;
            }

            let id = participant.id.get();
            let storage = participant.storage.0;
            let tombstones = Named::all_of(&batch);
            let question = AskReceipts { id, storage, keyspace: keyspace.clone(), tombstones };
            let reply = client.request::<AskReceipts>(&question).send().await?;

            let Some(receipts) = reply.body.as_ref() else { return Ok(()) };
            if receipts.are_held.len() != batch.len() {
                return Err(replica.refuse("the number of receipts"));
            }
            // The voter may be the only one that knows of a further participant.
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

/// Says which of `tombstones` `participant` holds: from the index if that is the local voter, and
/// otherwise from its receipts.
pub(super) fn answer(
    replica: &Replica,
    participant: ReplicaId,
    keyspace: &str,
    tombstones: &[(Key, Version)],
) -> Result<Option<ReceiptsReply>, Failure> {
    let state = replica.standing.state();
    if participant == state.own_id() && state.is_voting() {
        let are_held = replica.documents.index(keyspace, |index| {
            tombstones.iter().map(|(key, version)| index.version(key) >= Some(*version)).collect()
        });
        return Ok(Some(ReceiptsReply { are_held, seqno: replica.standing.seqno()? }));
    }

    let receipts = replica.standing.receipts();
    let Some(held) = receipts.get(&participant) else { return Ok(None) };
    let are_held = tombstones.iter().map(|tombstone| held.contains(keyspace, tombstone)).collect();
    Ok(Some(ReceiptsReply { are_held, seqno: held.seqno }))
}
