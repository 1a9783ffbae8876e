//! Checkpoints in the replicated store.
//!
//! The keys of a slot begin with the length of the name, the name, the count and the slot, as in
//! `8:counters/64/7/`. Two kinds of keys follow that prefix:
//!
//! - A *head* is `TOKEN`. Its value has the number of the save (8 bytes, big-endian), the count of
//!   its parts (4 bytes), and the end of the state.
//! - A *part* is `TOKEN/NUMBER/INDEX`. Only a state that is too long for its head has parts.
//!
//! The rules are:
//!
//! 1. A save writes its parts at `Quorum`, and then its head. So a head never lacks a part.
//! 2. A load takes the head with the highest token that a quorum lists. So a late save of an
//!    earlier lease never wins.
//! 3. The saves of one lease replace one head, in order, because one replica writes them all. A new
//!    head for each save would leave a tombstone each time, and the store keeps those for an hour.
//! 4. A save deletes older ones only if its lease is still held after its head is written. Each
//!    later lease then finds that head. Otherwise it could see the deletes before the head, and
//!    find no checkpoint.
//! 5. Before a save writes parts, it deletes those of its lease's failed saves. So a lease has the
//!    parts of at most two saves.
//! 6. If the majority is gone, a leaving node writes its last save to the local replica, but only
//!    as a head without parts. A head could otherwise spread without them.

mod folder;

use chinwag::{Bytes, Code, Node};
use chinwag_store::{Store, WriteError};

use self::folder::Folder;
use super::checkpoints::{Checkpoints, LeaseInfo, SavedLocally, Unreadable};
use crate::error::BoxError;
use crate::set::Set;

/// Keeps checkpoints in the store's keyspace `chinwag.checkpoints.1`.
///
/// Each node that holds slots needs a replica of the store, and every replica has all checkpoints.
/// Each save and each load needs a majority of the store's voters.
///
/// Suppose that a node's store is not ready, because its disk is full or its new replica is still
/// copying the data. That node takes no slots, and gives its own to the nodes whose stores are
/// ready. The slots return when its store is ready again. If no node's store is ready, all nodes go
/// on serving their slots.
///
/// If a leaving node finds no majority of the store, it saves its last checkpoints only on its own
/// replica. This works for states of up to 1 MB.
///
/// Checkpoints belong to one name and one count of slots. If all checkpoints of a name have another
/// count, the slots are not served, and their nodes are unready.
impl Checkpoints for Store {
    async fn save(&self, lease: &LeaseInfo, number: u64, state: Bytes) -> Result<(), BoxError> {
        let folder = Folder::of(self, lease)?;
        let token = lease.token();
        write(&folder, lease, (token, number), state).await?;

        // The checkpoint is saved. If the older ones cannot be deleted now, the next save does it.
        let Ok(entries) = folder.list_locally().await else { return Ok(()) };
        let has_higher = entries.iter().any(|entry| entry.token > token);
        let older = Vec::from_iter(entries.iter().filter(|it| it.is_older_than(token, number)));
        if (older.is_empty() && !has_higher) || !lease.is_held() {
            return Ok(()); // rule 4
        }
        if has_higher {
            return Err("the slot has one with a higher token; were the clocks set back?".into());
        }

        _ = folder.delete(&older).await;
        Ok(())
    }

    async fn load(&self, lease: &LeaseInfo) -> Result<Option<Bytes>, BoxError> {
        // The program's own `Checkpoints` may wrap the store, which then shows only here.
        follow_readiness(lease.set(), self);

        let folder = Folder::of(self, lease)?;
        if let Some(state) = folder.read().await? {
            return Ok(Some(state));
        }

        let Some(other) = folder.other_count().await? else { return Ok(None) };
        let count = lease.count();
        let why = format!(
            "the checkpoints of this name are for {other} slots, not {count}; restore the count, \
             or give the new one a new name"
        );
        Err(Unreadable(why).into())
    }
}

/// Writes a checkpoint at `Quorum`, or else locally if rule 6 allows that.
async fn write(
    folder: &Folder<'_>,
    lease: &LeaseInfo,
    version: (u64, u64),
    state: Bytes,
) -> Result<(), BoxError> {
    let may_stay_local = || Folder::fits_head(&state) && !lease.is_held() && lease.is_leaving();

    // Each attempt can take the store's whole timeout, and a leave has no time for many.
    let is_in_vain = may_stay_local() && lease.set().state().has_saved_locally;
    if !is_in_vain {
        let Err(error) = folder.write(version, state.clone()).await else { return Ok(()) };
        if !error.downcast_ref().is_some_and(is_majority_gone) || !may_stay_local() {
            return Err(error);
        }
    }

    folder.write_locally(version, &state).await?;
    lease.set().state().has_saved_locally = true;
    Err(SavedLocally.into())
}

/// Returns whether a write has failed because the other replicas are gone. Those that are only slow
/// go on, and their nodes would load an older checkpoint than a local one.
fn is_majority_gone(error: &WriteError) -> bool {
    match error {
        WriteError::Select(_) => true,
        WriteError::Replicas { few, .. } => {
            let mut codes = few.failures.iter().map(|(_, status)| status.code);
            !codes.any(|code| matches!(code, Code::DeadlineExceeded | Code::Overloaded))
        }
        _ => false,
    }
}

/// Makes the node leave the slots of `set` to others while `store` is unready.
pub(super) fn follow_readiness(set: &Set, store: &Store) {
    let mut state = set.state();
    if !state.is_kept || state.needs.store.is_some() {
        return;
    }

    // The condition forgives 5 s, also at the start, when the replica can load nothing.
    let store = store.clone();
    let is_ready = move |node: &Node| store.is_ready() && node.check_need("store").is_ok();
    state.needs.store = Some(Box::new(is_ready));
    set.task_waker.notify_one();
}
