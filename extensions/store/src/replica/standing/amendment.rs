//! [`Amendment`]: one change of the saved state, from the first copy until other tasks see it.
//!
//! The state is stored in four *marks*, or metadata records: the *registry* with the purge
//! participants, the ledger, the *agreement* with the roster and its ballots, and the progress of
//! joining. Each is saved on its own, so a crash can come between two of them. [`SavedState`]
//! explains why their order makes that safe.
//!
//! An error can come between them too. Suppose that A adopts a roster, and saves the ledger, but
//! the save of the agreement returns an error. A keeps the old state in memory, and cannot know
//! which agreement is on its disk. If A's next change saved only the marks that it touches, A could
//! restart with parts of a change that it has abandoned.
//!
//! The invariant is that all four marks equal the state in memory once a change is published. So an
//! amendment normally saves the marks that have changed, but saves all four after a save that has
//! failed or was cancelled.
//!
//! The registry's mark also has a copy of the ledger's GC watermark. Releases up to 0.1.4 do not
//! update that copy, so a lower copy is a sign that one of them has purged since.
//!
//! The [glossary](crate::glossary) defines the other terms.

use std::sync::Arc;

use tokio::sync::MutexGuard;

use super::ReplicaStanding;
use crate::model::lock;
use crate::roster::state::{self, SavedState};
use crate::roster::{join, ledger, registry};
use crate::storage::any::StorageError;

/// A copy of the state, with the lock that excludes other changes. The owner changes `after`, and
/// then calls [`Self::save`] and [`Self::publish`]. Dropping it leaves the state in memory as it
/// is.
pub(crate) struct Amendment<'a> {
    standing: &'a ReplicaStanding,
    pub(crate) before: Arc<SavedState>,
    pub(crate) after: SavedState,
    /// Whether the stored marks may differ from `before`, because a save has not finished.
    are_marks_unsure: MutexGuard<'a, bool>,
}

impl ReplicaStanding {
    /// Waits until no other task changes the state, and copies it.
    pub(crate) async fn begin_amendment(&self) -> Amendment<'_> {
        let are_marks_unsure = self.saving.lock().await;
        let before = self.state();
        let after = SavedState::clone(&before);
        Amendment { standing: self, before, after, are_marks_unsure }
    }
}

impl Amendment<'_> {
    /// Saves each mark that may differ from `after`.
    pub(crate) async fn save(&mut self) -> Result<(), StorageError> {
        let Self { standing, before, after, are_marks_unsure } = self;
        let disk = &standing.disk;

        // After a failed or cancelled save, any stored mark may differ from the state in memory.
        let saves_all = **are_marks_unsure;
        **are_marks_unsure = true;

        let watermark = after.ledger.watermark;
        // The copy of the watermark is saved before the ledger, so a crash never leaves it lower.
        if saves_all || watermark != before.ledger.watermark || after.registry != before.registry {
            disk.save_mark(registry::MARK, after.registry.to_mark(watermark)).await?;
        }
        if saves_all || after.ledger != before.ledger {
            disk.save_mark(ledger::MARK, after.ledger.to_mark()).await?;
        }
        if saves_all || after.agreement != before.agreement {
            disk.save_mark(state::MARK, after.agreement.to_mark()).await?;
        }
        if saves_all || after.join != before.join {
            disk.save_mark(join::MARK, after.join.to_mark()).await?;
        }

        **are_marks_unsure = false;
        Ok(())
    }

    /// Shows the saved state to other tasks, updates the node's metadata from it, and wakes the
    /// tasks that wait for a change.
    pub(crate) fn publish(self) {
        *lock(&self.standing.state) = Arc::new(self.after);
        self.standing.keep_advertised();
        self.standing.notify_change();
    }
}
