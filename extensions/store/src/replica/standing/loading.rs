//! Loads a replica's [`SavedState`] from its storage, which an earlier release may have used last.
//!
//! The state is in four *marks*, or metadata records: the ledger, the *agreement* with the roster
//! and the storage id, the *registry* with the purge participants, and the *join mark*, which says
//! whether the replica is joining. A new storage has none of them, and one of an early release
//! lacks some.
//!
//! Suppose that D starts with an empty storage, copies a few documents, and crashes before it has
//! saved a mark. Its storage now looks like one of an early release. D would restart as a replica
//! that has finished joining, although it lacks most documents.
//!
//! The invariant is that a storage has its join mark and its id before the replica stores anything.
//! So loading saves these at once if they are missing. A mark that cannot be decoded is an error,
//! because a default in its place would forget promises and purges.
//!
//! The [glossary](crate::glossary) defines the other terms.

use chinwag::{Bytes, Node, Timestamp};

use crate::model::limits::BATCH_MAX;
use crate::replica::error::OpenError;
use crate::roster::StorageId;
use crate::roster::join::{self, JoinMark};
use crate::roster::ledger::{self, Ledger};
use crate::roster::registry::{self, PurgeRegistry};
use crate::roster::state::{self, Agreement, SavedState};
use crate::storage::any::{AnyStorage, StorageError};

/// Loads the replica's state from the marks in `storage`. `is_empty` says that the storage has no
/// keyspaces.
///
/// Saves the join mark if it is missing or outdated, and the agreement if it is missing. The
/// registry's mark is saved later, when the session of this start begins.
pub(crate) async fn load(
    node: &Node,
    storage: &dyn AnyStorage,
    is_empty: bool,
) -> Result<SavedState, OpenError> {
    let load = async |name| storage.load_mark(name).await.map_err(OpenError::Storage);
    let save = async |name, mark| storage.save_mark(name, mark).await.map_err(OpenError::Storage);

    let ledger = decode(load(ledger::MARK).await?, Ledger::from_mark)?;
    let is_unused = is_empty && ledger.is_none();
    let ledger = ledger.unwrap_or_default();

    let agreement = decode(load(state::MARK).await?, Agreement::from_mark)?;
    let has_agreement = agreement.is_some();

    // A used storage without a join mark is from a release before that mark, and is not joining.
    let join_mark = load(join::MARK).await?;
    // Release 0.1.2 has a third phase, for a replica that has taken writes alone. Such a replica
    // must join if it knows of others.
    let has_met_others = !ledger.members.is_empty();
    let join = decode(join_mark.clone(), |mark| JoinMark::from_mark(&mark, has_met_others))?;
    let join = join.unwrap_or(JoinMark { is_joining: is_unused, ..JoinMark::default() });

    // This id is used only by a joining replica whose storage has none yet.
    let drawn = StorageId::drawn(node.runtime().seed());
    let with_watermark = decode(load(registry::MARK).await?, PurgeRegistry::from_mark)?;
    let (registry, copied_watermark) = with_watermark.unzip();
    let mut state = SavedState::open(node.id(), (ledger, agreement, join), registry, drawn);

    // Releases up to 0.1.4 purge without waiting for the participants outside the roster. Two signs
    // together show such a purge: the ledger's watermark is above the registry's copy, and no
    // tombstone up to it is left (PROTOCOL.md §6.9.6).
    if let Some(copy) = copied_watermark
        && state.may_have_purged_unregistered(copy)
        && has_purged_up_to(storage, state.ledger.watermark).await.map_err(OpenError::Storage)?
    {
        // The documents of these participants could bring the purged keys back.
        let roster = state.roster().clone();
        state.deregister(|participant, _| !roster.includes(participant.id, participant.storage));
        tracing::warn!(
            target: "chinwag::store",
            local = %node.id(),
            "an earlier version has purged on this storage, so pending hand-overs are given up",
        );
    }

    // Without this mark, a new replica would pass for a voter once its storage is used. A crash
    // between the two saves does no harm, because the next start repeats the missing one.
    if join_mark != Some(state.join.to_mark()) {
        save(join::MARK, state.join.to_mark()).await?;
    }
    // The agreement has the storage's id, which must stay the same from now on.
    if !has_agreement {
        save(state::MARK, state.agreement.to_mark()).await?;
    }
    Ok(state)
}

/// Decodes a mark with `from_mark`. A mark may be missing, but one that is invalid is an error.
fn decode<T>(
    mark: Option<Bytes>,
    from_mark: impl Fn(Bytes) -> Option<T>,
) -> Result<Option<T>, OpenError> {
    let Some(mark) = mark else { return Ok(None) };
    from_mark(mark).map(Some).ok_or(OpenError::Mark)
}

/// Returns whether `storage` holds no tombstone up to `watermark`. The watermark alone does not
/// prove a purge: a purge that another voter has refused raises it too, but leaves the tombstones.
async fn has_purged_up_to(
    storage: &dyn AnyStorage,
    watermark: Timestamp,
) -> Result<bool, StorageError> {
    for keyspace in storage.keyspaces().await? {
        let mut after = None;
        loop {
            let mut entries = storage.scan(keyspace.clone(), after, BATCH_MAX).await?;
            if entries.iter().any(|entry| entry.is_tombstone && entry.version.stamp <= watermark) {
                return Ok(false);
            }

            let Some(last) = entries.pop() else { break };
            after = Some(last.key);
        }
    }
    Ok(true)
}
