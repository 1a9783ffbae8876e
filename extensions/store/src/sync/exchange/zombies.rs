//! The extra walk in which a joining replica drops its *zombies*: documents whose keys were deleted
//! and purged in its absence (PROTOCOL.md §6.5.6).
//!
//! Suppose that C holds `k` and is forgotten, and A and B then delete `k` and purge the tombstone.
//! If C returned and voted with `k`, it would undo the delete.
//!
//! So C first compares itself with a voter, and drops the documents up to that voter's GC watermark
//! that the voter lacks or holds in an older version. Tombstones and unsettled writes stay.

use std::collections::BTreeMap;
use std::mem::replace;
use std::sync::atomic::Ordering::Relaxed;

use chinwag::{Status, Timestamp};
use futures_util::future::join_all;

use super::{Exchange, Surplus};
use crate::roster::ledger::PeerLedger;
use crate::roster::state::SavedState;
use crate::sync::peers;

impl Exchange<'_> {
    /// Cleans up after missed purges: adopts the peer's watermark, and drops the local documents up
    /// to it that the peer lacks or holds in an older version. Tombstones and unsettled writes stay
    /// (PROTOCOL.md §6.5.6).
    ///
    /// A *generation* is a counter for each replica that rises with the purges. An *old copy* is a
    /// storage that was restored from before a purge, and so shows a lower generation than its
    /// peers have saved (§6.5.9).
    pub(super) async fn drop_zombies(
        &mut self,
        state: &SavedState,
        theirs: &PeerLedger,
        roots: &BTreeMap<String, u64>,
    ) -> Result<(), Status> {
        let replica = self.replica;

        // The peer may have missed the same purges as this replica. It then reports a lower
        // generation for this replica than most voters do, and a later exchange must drop the
        // zombies.
        let agreed = replica.standing.replicas(|replicas| replicas.own_missed_purges())?;
        let missed = theirs.missed(replica.me);
        if agreed.generation > missed.generation.max(state.ledger.generation) {
            // The peer may also be right, and the other voters' ledgers may be from before this
            // replica was added. They are fetched again, because they would otherwise block each
            // exchange.
            let until = replica.node()?.now().mono + replica.config.timeout;
            let others = replica.standing.peers();
            join_all(others.into_iter().map(|id| peers::hail(replica, id, until))).await;
            return Ok(());
        }

        // An old copy has stayed in the roster, so it must keep the writes that never reached the
        // peer. It drops only up to the peer's *horizon* for it, the stamp up to which the peer has
        // had its documents.
        let is_old_copy = !state.ledger.has_latest_generation() && state.is_accused_by(theirs);
        let stamp_max = if is_old_copy { missed.horizon } else { theirs.watermark };

        replica.raise_watermark(theirs.watermark).await?;
        // There are no zombies if nothing was purged, or if every purge has waited for this
        // replica.
        if stamp_max > Timestamp::default() && !replica.standing.state().is_intact() {
            // This walk drops the surplus. The caller's walk then uses the original parameters.
            let surplus = replace(&mut self.params.surplus, Surplus::Dropped(stamp_max));
            let walked = self.keyspaces(roots).await;
            // An old copy drops only documents that the peer has had, so it loses no write.
            if !is_old_copy {
                self.report_loss();
            }
            walked?;
            self.params.surplus = surplus;
        }

        let generation = state.ledger.own.generation;
        // Saving the generation ends the cleanup. An old copy saves it only when it votes, so that
        // it still knows that it is an old copy if it restarts before then.
        if !is_old_copy {
            replica
                .amend(|state| state.ledger.generation = state.ledger.generation.max(generation))
                .await?;
        }
        self.shared.readiness.note_zombies_dropped(state.roster().id(), generation);
        Ok(())
    }

    fn report_loss(&self) {
        let lost = self.lost.load(Relaxed);
        if lost > 0 {
            tracing::warn!(
                target: "chinwag::store",
                local = %self.replica.me,
                "this replica has dropped {lost} documents that it had not handed over, because \
                 the store has purged without it; those that nobody deleted meanwhile are lost",
            );
        }
    }
}
