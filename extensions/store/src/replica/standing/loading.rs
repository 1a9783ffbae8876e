//! Loads a replica's [`State`] from its storage, which an earlier version of the software may have
//! used last.
//!
//! The state is in four marks: the ledger, the *agreement* with the roster, *keeping* with the list
//! of keepers, and the join mark. A keeper is *unseated* if the roster does not list it.
//!
//! The [glossary](crate::glossary) defines the other terms.

use chinwag::{Bytes, Node, Timestamp};

use crate::model::limits::BATCH_MAX;
use crate::replica::error::OpenError;
use crate::roster::StorageId;
use crate::roster::join::{self, JoinMark};
use crate::roster::keeping::{self, Keeping};
use crate::roster::ledger::{self, Ledger};
use crate::roster::state::{self, Agreement, State};
use crate::storage::any::{AnyStorage, StorageError};

/// Loads the replica's state from the marks in `storage`, and saves the join mark if it is missing
/// or outdated, and the agreement if it is missing. The keepers' mark is saved later, when the term
/// of this start begins. `is_empty` says that the storage has no keyspaces.
pub(crate) async fn load(
    node: &Node,
    storage: &dyn AnyStorage,
    is_empty: bool,
) -> Result<State, OpenError> {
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
    let keeping_and_floor = decode(load(keeping::MARK).await?, Keeping::from_mark)?;
    let (keeping, copied_floor) = keeping_and_floor.unzip();
    let mut state = State::open(node.id(), (ledger, agreement, join), keeping, drawn);

    // The keepers' mark has a copy of the floor. Only a release up to 0.1.4 raises the floor
    // without it, so the software was downgraded in between. That alone does not prove a purge
    // (PROTOCOL.md §6.9.6).
    let was_downgraded = copied_floor.is_some_and(|floor| floor < state.ledger.floor);
    if was_downgraded {
        release_unseated_if_purged(node, storage, &mut state).await.map_err(OpenError::Storage)?;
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

/// Releases the unseated keepers if a version up to 0.1.4 has purged on this storage. It knows no
/// keepers, so it has not waited for them, and their documents could bring deleted keys back.
async fn release_unseated_if_purged(
    node: &Node,
    storage: &dyn AnyStorage,
    state: &mut State,
) -> Result<(), StorageError> {
    let floor = state.ledger.floor;
    let unseated = Vec::from_iter(state.unseated_keepers().map(|(keeper, _)| keeper));
    if floor <= ledger::FLOOR_MIN || unseated.is_empty() {
        return Ok(());
    }

    if has_purged_up_to(storage, floor).await? {
        state.keeping.keepers.release(|keeper, _| unseated.contains(&keeper));
        tracing::warn!(
            target: "chinwag::store",
            local = %node.id(),
            "an earlier version has purged on this storage, so pending hand-overs are given up",
        );
    }
    Ok(())
}

/// Returns whether `storage` holds no tombstone up to `floor`. A purge that a voter has refused
/// raises the floor too, but leaves its tombstones.
async fn has_purged_up_to(
    storage: &dyn AnyStorage,
    floor: Timestamp,
) -> Result<bool, StorageError> {
    for keyspace in storage.keyspaces().await? {
        let mut after = None;
        loop {
            let mut entries = storage.scan(keyspace.clone(), after, BATCH_MAX).await?;
            if entries.iter().any(|entry| entry.is_tombstone && entry.version.stamp <= floor) {
                return Ok(false);
            }

            let Some(last) = entries.pop() else { break };
            after = Some(last.key);
        }
    }
    Ok(true)
}
