//! Changes the replica's [`SavedState`], and logs the changes that matter to an operator. That
//! state has the roster with its Paxos ballots, the purge participants, the ledger and the progress
//! of joining.
//!
//! Suppose that B promises a ballot to A, and crashes before the promise is on its disk. After its
//! restart, B accepts a lower ballot from C. Both proposals can now get a majority, so two
//! different rosters have the same number.
//!
//! The invariant is that no task sees a state which is not durable, so no message can reveal one
//! (PROTOCOL.md §6.1.4).
//!
//! So every change *amends* the state: it changes a copy, saves the copy, and only then shows it to
//! other tasks. One amendment runs at a time. The module `roster` decides what changes.
//!
//! A *review* is an amendment that compares the state with the replicas that are live now. It
//! records which of them are running, absent or removed.
//!
//! The [glossary](crate::glossary) defines the other terms.

use std::sync::Arc;

use chinwag::client::Headers;
use chinwag::{NodeId, Status, Timestamp};

use super::{Failure, Replica, members};
use crate::roster::Roster;
use crate::roster::ledger::{ArchivedRawLedger, HEADER, PeerLedger};
use crate::roster::raw::Bounds;
use crate::roster::state::SavedState;
use crate::roster::summary::ReplicaSummary;

impl Replica {
    /// Applies `change` to a copy of the state, saves the copy, and returns the result of `change`.
    /// Other tasks see the new state only once it is durable.
    pub(crate) async fn amend<T>(
        &self,
        change: impl FnOnce(&mut SavedState) -> T + Send,
    ) -> Result<T, Failure> {
        let mut amendment = self.standing.begin_amendment().await;
        let result = change(&mut amendment.after);
        // The peers' horizons follow from the watermark and the latest exchanges. So they are
        // updated here, and share a save with any rise of the watermark (PROTOCOL.md §6.5.9).
        amendment.after.raise_horizons(&self.standing.compared_at());
        // An unchanged state is durable already.
        if amendment.after == *amendment.before {
            return Ok(result);
        }

        amendment.save().await?;
        self.log_changes(&amendment.before, &amendment.after);
        amendment.publish();
        Ok(result)
    }

    /// Logs a new roster, a roster that may lack writes, an old copy, and the end of joining.
    fn log_changes(&self, before: &SavedState, after: &SavedState) {
        let local = self.me;
        let roster = after.roster();

        if roster.id() != before.roster().id() {
            let number = roster.id().number;
            tracing::info!(target: "chinwag::store", %local, number, "the voters are {roster}");
        }
        // The lineage changes only if no majority of the previous roster has agreed to the new one.
        if before.roster().exists() && roster.id().lineage != before.roster().id().lineage {
            tracing::warn!(
                target: "chinwag::store",
                %local,
                "this roster was made without a majority of the last one: writes that only the \
                 missing replicas hold are lost until they return",
            );
        }
        // Most other voters know of a purge that this storage has not seen.
        if before.is_voting() && after.is_in_roster() && !after.ledger.has_latest_generation() {
            tracing::warn!(
                target: "chinwag::store",
                %local,
                "this replica's storage is an old copy, or has missed a purge; it drops the \
                 deleted keys, and votes again once it has caught up",
            );
        }
        if before.join.is_joining && !after.join.is_joining {
            let (documents, _) = self.documents.held();
            tracing::info!(target: "chinwag::store", %local, documents, "this replica votes");
        }
    }

    /// Applies `change` to the state, reviews the result, and saves both together.
    pub(crate) async fn review_after(
        &self,
        change: impl FnOnce(&mut SavedState) + Send,
    ) -> Result<(), Failure> {
        let reviewed = self.amend(|state| {
            change(state);

            let Ok(node) = self.node() else { return };
            let wall = node.now().wall;
            let leavers = members::leavers(&node);
            *state = self.standing.replicas_in(&node, state, |set| set.reviewed(wall, &leavers));
        });
        reviewed.await
    }

    /// Confirms a purge as [`SavedState::handle_confirm`] does, and raises the replica's generation
    /// in the same save. `purge_stamp` is the greatest stamp of the purge's tombstones. Returns
    /// whether the replica has confirmed.
    pub(crate) async fn confirm(
        &self,
        coordinator: &ReplicaSummary,
        purge_stamp: Timestamp,
    ) -> Result<bool, Failure> {
        let confirmed = self.amend(|state| {
            let is_confirmed = state.handle_confirm(coordinator, purge_stamp);
            if is_confirmed {
                self.count_confirmation(state);
            }
            is_confirmed
        });
        confirmed.await
    }

    /// Raises the replica's own generation in `state`, if it may rise. A backup of the storage from
    /// before this confirmation then has a lower one, by which peers recognise it as an old copy
    /// (PROTOCOL.md §6.5.9).
    pub(crate) fn count_confirmation(&self, state: &mut SavedState) {
        let Ok(node) = self.node() else { return };
        state.ledger.generation =
            self.standing.replicas_in(&node, state, |replicas| replicas.next_generation());
    }

    /// Adopts a roster if it is newer than the saved one (PROTOCOL.md §6.8.1).
    pub(crate) async fn adopt(&self, roster: &Roster) -> Result<(), Failure> {
        if roster.id() <= self.standing.state().roster().id() {
            return Ok(());
        }
        self.review_after(|state| state.handle_roster(roster)).await
    }

    /// Saves the first session of a new replica, which is about to take a write or to vote. That
    /// registers it as a purge participant. Does nothing for any other replica
    /// (PROTOCOL.md §6.10.1).
    pub(crate) async fn become_participant(&self) -> Result<(), Failure> {
        if self.standing.is_new() {
            let wall = self.node()?.now().wall;
            // This case is rare, and without the box it would enlarge the future of every write.
            Box::pin(self.amend(|state| state.begin_first_session(wall))).await?;
        }
        Ok(())
    }

    /// Validates the ledger that `peer` has sent, records it with the peer's clock reading, and
    /// updates the saved state from it. Returns the validated ledger and the peer's summary.
    pub(crate) async fn handle_ledger(
        &self,
        peer: NodeId,
        raw: &ArchivedRawLedger,
        headers: &Headers,
    ) -> Result<(Arc<PeerLedger>, ReplicaSummary), Status> {
        // Record the clock before validating: if the local clock is wrong, validation may fail, and
        // this reading reveals the cause.
        let now = self.node()?.now();
        self.standing.note_clock(peer, now.mono, raw.wall.reading());

        let header = headers.get(HEADER).unwrap_or_default();
        let ledger = self.checked(raw.check(&Bounds::at(now.wall), header))?;
        let ledger = Arc::new(ledger);
        let summary = self.checked(ReplicaSummary::of(headers))?;
        self.standing.drop_clocks_of_absent_peers();
        self.standing.hear(peer, summary, Some(ledger.clone()))?;

        let informed = self.review_after(|state| {
            let Ok(node) = self.node() else { return };
            *state = self.standing.replicas_in(&node, state, |set| set.informed(peer, &ledger));
        });
        informed.await?;
        Ok((ledger, summary))
    }
}
