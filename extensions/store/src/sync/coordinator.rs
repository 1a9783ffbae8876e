//! [`PurgeCoordinator`]: purges old tombstones once every participant has confirmed them
//! (PROTOCOL.md §6.5).
//!
//! Purging by age alone, as with Cassandra's `gc_grace_seconds`, can undo a delete. Suppose that A,
//! B and C hold the key `k`, and C stops. A and B delete `k`, and later purge the tombstone. C
//! returns, and they copy `k` from it. A message with `k` that was delayed until after the purge
//! does the same.
//!
//! The invariant is that a tombstone is purged only when every *participant* has durably held it or
//! something newer, and when the participants' earlier messages would be refused. A participant is
//! a replica that may hold the only copy of a write. It need not be a voter.
//!
//! The live voter with the lowest id coordinates, and two coordinators at once do no harm. It waits
//! while a live replica is joining, or no majority is live. It takes the tombstones older than
//! `purge_after` for which each participant that is absent or outside the roster has given a
//! *receipt*, a confirmation in advance. It purges each batch of them in two phases:
//!
//! - `Confirm`: every live voter stores the tombstones, raises its GC watermark to their greatest
//!   stamp, and answers with its next *sequence number*. Each message with documents carries such a
//!   number. One refusal or failure ends the purge.
//! - `Purge`: every live voter removes the tombstones. From then on it refuses, as *stale*, a
//!   participant's messages with a lower sequence number than that participant has given.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chinwag::protocol::time::Instant;
use chinwag::{NodeId, Timestamp};
use futures_lite::future::yield_now;
use futures_util::future::join_all;

use crate::model::document::Version;
use crate::model::key::Key;
use crate::replica::wire::{ArchivedPurgeToken, Confirm, Freshness, Named, Purge, Seqno};
use crate::replica::{Failure, Replica};
use crate::roster::old_copy::Confirmations;
use crate::roster::participants::ReplicaId;
use crate::roster::raw::earlier;
use crate::roster::state::SavedState;
use crate::roster::summary::{Phase, ReplicaSummary};
use crate::sync::service::StoreService;
use crate::sync::shared::Shared;
use crate::sync::{horizons, peers};

/// The task that purges old tombstones. Every replica runs it, but only the live voter with the
/// lowest id acts.
///
/// Each step of a purge returns `None` if nothing can be purged this time: a participant has not
/// confirmed, or a call or the storage has failed.
pub(crate) struct PurgeCoordinator {
    replica: Arc<Replica>,
    shared: Arc<Shared>,
}

/// The keys and versions of a batch of tombstones from one keyspace.
type Tombstones = Vec<(Key, Version)>;

/// For each participant, the sequence number from which its messages reflect a batch of deletes.
type Seqnos = BTreeMap<NodeId, Seqno>;

impl PurgeCoordinator {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        Self { replica: shared.replica.clone(), shared }
    }

    /// Runs a purge round after each `purge_interval`, until the replica is closed.
    pub(crate) async fn run(self) -> Result<(), Failure> {
        let mut reported = Vec::new();
        loop {
            let sleep = self.replica.node()?.sleep(self.replica.config.purge_interval);
            sleep.await;
            self.round().await?;
            self.report_participants(&mut reported);
        }
    }

    /// Logs the absent participants outside the roster, unless they are the ones that were
    /// `reported` last. Only the coordinator logs them.
    fn report_participants(&self, reported: &mut Vec<String>) {
        let state = self.replica.standing.state();
        let live = self.replica.standing.peers();
        let outside = state.outside_roster().map(|(participant, _)| participant.id);
        let ids = Vec::from_iter(outside.filter(|id| !live.contains(id)).map(|id| id.to_string()));

        if ids != *reported && !ids.is_empty() && self.is_first() {
            tracing::warn!(
                target: "chinwag::store",
                local = %self.replica.me,
                "purges wait for removed replicas: {}. Start them, or forget those that are gone \
                 for good",
                ids.join(", "),
            );
        }
        *reported = ids;
    }

    /// Purges the tombstones older than `purge_after`, if this replica is the live voter with the
    /// lowest id. Each keyspace gets as many batches as it needs, to keep up with deletes. Once the
    /// round has lasted a `purge_interval`, each remaining keyspace gets only one batch.
    async fn round(&self) -> Result<(), Failure> {
        let now = self.replica.node()?.now();
        let until = now.mono + self.replica.config.purge_interval;
        let before = earlier(now.wall, self.replica.config.purge_after);

        for keyspace in self.replica.documents.keyspaces() {
            let is_complete = self.purge_keyspace(&keyspace, before, until).await?;
            self.replica.counters().purges_failed += u64::from(!is_complete);
        }
        Ok(())
    }

    /// Purges the tombstones of `keyspace` up to `before` in batches, and stops after the first
    /// purge that ends at or after `until`. Returns `false` if a tombstone was held back, or a
    /// purge has failed.
    async fn purge_keyspace(
        &self,
        keyspace: &str,
        before: Timestamp,
        until: Instant,
    ) -> Result<bool, Failure> {
        let replica = &self.replica;
        let mut is_complete = true;
        for mut tombstones in replica.documents.tombstones(keyspace, before) {
            // Only the coordinator purges, and that role can move between two batches.
            if !self.is_first() {
                break;
            }

            let state = replica.standing.state();
            let (voters, absent) = replica.standing.replicas_in(&replica.node()?, &state, |set| {
                (set.may_purge().then(|| set.voting()), set.unable_to_confirm())
            });

            // An absent participant cannot confirm, so its receipts must cover each tombstone.
            let count = tombstones.len();
            let seqnos = self.keep_receipted(&absent, keyspace, &mut tombstones);
            // No batch can be purged if a live replica is joining, if no majority is live, or if an
            // absent participant has given no receipt at all.
            let (Some(voters), Some(seqnos)) = (voters, seqnos) else { return Ok(false) };
            is_complete &= tombstones.len() == count;
            if tombstones.is_empty() {
                // Many such batches in a row would otherwise starve the other tasks.
                yield_now().await;
                continue;
            }

            if self.purge(&state, &voters, keyspace, &tombstones, seqnos).await.is_none() {
                // The next round retries with fresh state.
                return Ok(false);
            }
            // The round has used its time, and the other keyspaces must get a batch too.
            if replica.node()?.now().mono >= until {
                break;
            }
        }
        Ok(is_complete)
    }

    /// Returns whether this replica votes, and no other live voter has a lower id.
    fn is_first(&self) -> bool {
        let voters = self.replica.standing.replicas(|replicas| replicas.voting());
        voters.is_ok_and(|voters| voters.first() == Some(&self.replica.me))
    }

    /// Keeps only the `tombstones` for which every participant in `absent` has given a receipt, and
    /// returns the sequence numbers of those participants. Returns `None` if one of them has given
    /// no receipt at all.
    fn keep_receipted(
        &self,
        absent: &[ReplicaId],
        keyspace: &str,
        tombstones: &mut Tombstones,
    ) -> Option<Seqnos> {
        let receipts = self.replica.standing.receipts();
        let mut seqnos = Seqnos::new();
        for participant in absent {
            let held = receipts.get(participant)?;
            tombstones.retain(|tombstone| held.contains(keyspace, tombstone));
            // One node id can have had several storages. The greatest number covers them all.
            let seqno = seqnos.entry(participant.id).or_default();
            *seqno = held.seqno.max(*seqno);
        }
        Some(seqnos)
    }

    /// Purges one batch in two phases: the live `voters` confirm the tombstones under the roster
    /// and participants of `state`, and then all remove them. `seqnos` has the sequence numbers of
    /// the participants that have given receipts instead.
    async fn purge(
        &self,
        state: &SavedState,
        voters: &BTreeSet<NodeId>,
        keyspace: &str,
        tombstones: &Tombstones,
        mut seqnos: Seqnos,
    ) -> Option<()> {
        // Each voter that confirms raises its watermark to this stamp.
        let purge_stamp =
            tombstones.iter().map(|(_, version)| version.stamp).max().unwrap_or_default();
        let replica = &self.replica;
        let summary = state.summary(Phase::Ready, replica.standing.stance());
        let me = replica.me;

        // This replica confirms like every other voter. It first compares itself with the live
        // voters if need be (see `horizons`), and takes its sequence number last.
        let is_confirmed = horizons::reach(&self.shared, purge_stamp).await.ok()?
            && replica.confirm(&summary, purge_stamp).await.ok()?;
        if !is_confirmed {
            return None;
        }
        seqnos.insert(me, replica.standing.seqno().ok()?);
        let mut confirmations = Confirmations::new(state.roster().id());
        confirmations.add(me, replica.standing.state().ledger.generation);

        let freshness = replica.standing.freshness(None).ok()?;
        let message = Confirm {
            freshness,
            keyspace: keyspace.to_owned(),
            tombstones: Named::all_of(tombstones),
            without: Vec::new(),
        };
        let others = || voters.iter().copied().filter(|id| *id != me);
        let confirmed = join_all(others().map(|id| self.confirm(id, &message, state))).await;
        for (id, freshness) in others().zip(confirmed) {
            // A voter that has not confirmed may still hold an older document, so the purge ends.
            let Freshness { seqno, generation, .. } = freshness?;
            seqnos.insert(id, seqno);
            confirmations.add(id, generation);
        }

        // A voter's *generation* counts its confirmations. Saving it before the purge exposes a
        // storage that is later restored from an earlier snapshot (PROTOCOL.md §6.5.9).
        replica.amend(|state| state.handle_confirmations(&confirmations)).await.ok()?;
        self.remove_tombstones(keyspace, tombstones, &seqnos, &confirmations, others().collect())
            .await
    }

    /// Asks the voter `id` to confirm the tombstones, retrying once if the request was stale.
    /// Returns the voter's sequence number and generation if it confirmed under the roster of
    /// `state`.
    async fn confirm(
        &self,
        id: NodeId,
        message: &Confirm,
        state: &SavedState,
    ) -> Option<Freshness> {
        let client = self.replica.node().ok()?.client::<StoreService>(id);
        let client = client.timeout(self.replica.config.timeout);
        let summary = state.summary(Phase::Ready, self.replica.standing.stance());
        let mut reply = peers::send(&client, message, summary).await.ok()?;

        if let Some(token) = reply.body.stale.as_ref().map(ArchivedPurgeToken::check) {
            // Resend the same tombstones: even one that was purged meanwhile cannot revive a key.
            let freshness = self.replica.standing.freshness(Some(token)).ok()?;
            let again = Confirm { freshness, ..message.clone() };
            reply = peers::send(&client, &again, summary).await.ok()?;
        }

        let summary = ReplicaSummary::of(&reply.headers).ok()?;
        // The confirmation must come from the storage that the roster lists, and not from an
        // emptied one.
        let counts = summary.votes_in(state.roster(), id);
        if counts && reply.body.is_held { reply.body.freshness.check().ok() } else { None }
    }

    /// Runs the second phase: tells the voters `others` to remove the `tombstones`, and then
    /// removes them locally. Returns `None` if any voter has failed to. That is harmless: an
    /// exchange later brings that voter's tombstones back here, and they are purged again.
    async fn remove_tombstones(
        &self,
        keyspace: &str,
        tombstones: &[(Key, Version)],
        seqnos: &Seqnos,
        confirmations: &Confirmations,
        others: Vec<NodeId>,
    ) -> Option<()> {
        let message = Purge {
            keyspace: keyspace.to_owned(),
            tombstones: Named::all_of(tombstones),
            seqnos: seqnos.iter().map(|(node, seqno)| (node.get(), *seqno)).collect(),
        };

        let header = &confirmations.to_header();
        let node = self.replica.node().ok()?;
        let notified = join_all(others.into_iter().map(|other| {
            let client = node.client::<StoreService>(other).timeout(self.replica.config.timeout);
            let message = &message;
            async move {
                let request = client.request::<Purge>(message);
                request.header(Confirmations::HEADER, header).map_err(peers::unsent)?.send().await
            }
        }));
        let are_notified = notified.await.iter().all(Result::is_ok);

        let seqnos = seqnos.iter().map(|(node, seqno)| (*node, *seqno)).collect();
        let purged = self.replica.purge(keyspace, tombstones.to_vec(), seqnos).await.ok()?;
        if purged.is_some() && are_notified { Some(()) } else { None }
    }
}
