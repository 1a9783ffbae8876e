//! Loads a replica's [`SavedState`] from its storage, which an earlier version of the software may
//! have used last.
//!
//! The state is in four marks: the ledger, the *agreement* with the roster, the *registry* with the
//! list of participants, and the join mark.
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

/// Loads the replica's state from the marks in `storage`, and saves the join mark if it is missing
/// or outdated, and the agreement if it is missing. The registry's mark is saved later, when the
/// session of this start begins. `is_empty` says that the storage has no keyspaces.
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

    // A used storage without a join mark is older than that mark, and is not joining.
    let join_mark = load(join::MARK).await?;
    // Release 0.1.2 marks a replica that has taken writes alone. It must join if it knows others.
    let has_met_others = !ledger.members.is_empty();
    let join = decode(join_mark.clone(), |mark| JoinMark::from_mark(&mark, has_met_others))?;
    let join = join.unwrap_or(JoinMark { is_joining: is_unused, ..JoinMark::default() });

    // This id is used only by a joining replica whose storage has none yet.
    let drawn = StorageId::drawn(node.runtime().seed());
    let with_watermark = decode(load(registry::MARK).await?, PurgeRegistry::from_mark)?;
    let (registry, copied_watermark) = with_watermark.unzip();
    let mut state = SavedState::open(node.id(), (ledger, agreement, join), registry, drawn);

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

/// Returns whether `storage` holds no tombstone up to `watermark`. A purge that a voter has refused
/// raises the watermark too, but leaves its tombstones.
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
