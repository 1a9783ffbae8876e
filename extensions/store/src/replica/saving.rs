//! Loads and saves the local replica's [`State`], and advertises the replica in its node's
//! metadata.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use chinwag::{Bytes, MetadataError, Node, Timestamp};

use super::{Failure, OpenError, Replica, members};
use crate::model::limits::BATCH_MAX;
use crate::model::lock;
use crate::roster::badge::Badge;
use crate::roster::join::{self, JoinMark};
use crate::roster::keeping::{self, Keeping};
use crate::roster::ledger::{self, Ledger};
use crate::roster::state::{self, Agreement, State};
use crate::roster::{Roster, StorageId, vetting};
use crate::storage::any::{AnyStorage, StorageError};

/// Loads the replica's state from the marks (named records) in `storage`, and saves the marks
/// that are missing or outdated. `is_empty` says that the storage has no keyspaces.
pub(super) async fn load(
    node: &Node,
    storage: &dyn AnyStorage,
    is_empty: bool,
) -> Result<State, OpenError> {
    fn read<T>(
        mark: Option<Bytes>,
        from: impl Fn(Bytes) -> Option<T>,
    ) -> Result<Option<T>, OpenError> {
        mark.map(|mark| from(mark).ok_or(OpenError::Mark)).transpose()
    }
    let load = async |name| storage.load_mark(name).await.map_err(OpenError::Storage);
    let save = async |name, mark| storage.save_mark(name, mark).await.map_err(OpenError::Storage);
    let ledger = read(load(ledger::MARK).await?, Ledger::from_mark)?;
    let agreement = read(load(state::MARK).await?, Agreement::from_mark)?;
    let is_new = is_empty && ledger.is_none();
    let ledger = ledger.unwrap_or_default();
    let has_met_others = !ledger.members.is_empty();
    let stored = load(join::MARK).await?;
    let join = read(stored.clone(), |mark| JoinMark::from_mark(&mark, has_met_others))?;
    let join = join.unwrap_or(JoinMark { is_joining: is_new, ..JoinMark::default() });
    let (has_agreement, drawn) = (agreement.is_some(), StorageId::drawn(node.runtime().seed()));
    let saved = read(load(keeping::MARK).await?, Keeping::from_mark)?;
    // Only an earlier version raises the floor without this mark (PROTOCOL.md §6.9.6).
    let was_rolled_back = saved.as_ref().is_some_and(|(_, floor)| *floor < ledger.floor);
    let mut state = State::open(node.id(), (ledger, agreement, join), saved.map(|it| it.0), drawn);
    let unseated: Vec<_> = state.unseated_keepers().map(|(keeper, _)| keeper).collect();
    if was_rolled_back
        && state.ledger.floor > ledger::FLOOR_MIN
        && !unseated.is_empty()
        && has_purged_up_to(storage, state.ledger.floor).await.map_err(OpenError::Storage)?
    {
        state.keeping.keepers.release(|keeper, _| unseated.contains(&keeper));
        tracing::warn!(
            target: "chinwag::store",
            local = %node.id(),
            "an earlier version has purged on this storage, so pending hand-overs are given up",
        );
    }
    if stored != Some(state.join.to_mark()) {
        save(join::MARK, state.join.to_mark()).await?;
    }
    if !has_agreement {
        save(state::MARK, state.agreement.to_mark()).await?;
    }
    Ok(state)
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

impl Replica {
    /// Begins and saves the term of this start, as [`State::handle_start`] describes.
    pub(super) async fn begin_term(
        &self,
        node: &Node,
        written: Timestamp,
    ) -> Result<(), StorageError> {
        let mut state = State::clone(&self.state());
        state.handle_start(Timestamp::at(node.now().wall), written);
        // This also shows, before the first write, whether the storage waits.
        let mark = state.keeping.to_mark(state.ledger.floor);
        self.call(|storage| storage.save_mark(keeping::MARK, mark)).await?;
        *lock(&self.state) = Arc::new(state);
        Ok(())
    }

    /// Saves the first term of a new replica, which is about to take a write or to vote.
    pub(crate) async fn become_keeper(&self) -> Result<(), Failure> {
        if lock(&self.state).is_new() {
            let wall = self.node()?.now().wall;
            // The future is boxed, because it is rare and would enlarge that of every write.
            Box::pin(self.amend(|state| state.begin_first_term(wall))).await?;
        }
        Ok(())
    }

    /// Returns the replica's cluster state as last saved.
    pub(crate) fn state(&self) -> Arc<State> {
        lock(&self.state).clone()
    }

    pub(crate) fn is_joining(&self) -> bool {
        lock(&self.state).join.is_joining
    }

    /// Returns the current badge: the phase, storage id and roster id that are sent with messages.
    pub(crate) fn badge(&self) -> Badge {
        lock(&self.state).badge(self.is_ready(), &self.config)
    }

    /// Returns whether the replica has caught up with its peers at least once since it started.
    pub(crate) fn is_ready(&self) -> bool {
        self.is_ready.load(Ordering::Acquire)
    }

    pub(crate) fn set_ready(&self) {
        self.is_ready.store(true, Ordering::Release);
        self.report();
        self.stir();
    }

    /// Applies `change` to a copy of the state, saves the copy, and returns the result of `change`.
    /// Other tasks see the new state only once it is durable.
    pub(crate) async fn amend<T>(
        &self,
        change: impl FnOnce(&mut State) -> T + Send,
    ) -> Result<T, Failure> {
        let mut is_unsure = self.saving.lock().await;
        let before = self.state();
        let mut state = State::clone(&before);
        let result = change(&mut state);
        if state == *before {
            return Ok(result);
        }
        // After a failed or cancelled save, any stored mark may differ from the state in memory.
        let saves_all = std::mem::replace(&mut *is_unsure, true);
        let save = async |name, mark| {
            let saved = self.tracked(1, self.storage()?.save_mark(name, mark)).await;
            self.counted(saved)
        };
        let floor = state.ledger.floor;
        if saves_all || floor != before.ledger.floor || state.keeping != before.keeping {
            save(keeping::MARK, state.keeping.to_mark(floor)).await?;
        }
        if saves_all || state.ledger != before.ledger {
            save(ledger::MARK, state.ledger.to_mark()).await?;
        }
        if saves_all || state.agreement != before.agreement {
            save(state::MARK, state.agreement.to_mark()).await?;
        }
        if saves_all || state.join != before.join {
            save(join::MARK, state.join.to_mark()).await?;
        }
        *is_unsure = false;
        self.log_changes(&before, &state);
        *lock(&self.state) = Arc::new(state);
        self.keep_advertised();
        self.stir();
        Ok(result)
    }

    /// Saves the mark of [`vetting`]. An empty one voids an earlier one.
    pub(crate) async fn save_vetting(&self, mark: Bytes) -> Result<(), StorageError> {
        let saved = self.tracked(1, self.storage()?.save_mark(vetting::MARK, mark)).await;
        self.counted(saved)
    }

    /// Returns the mark of [`vetting`], which is empty if there is none.
    pub(crate) async fn load_vetting(&self) -> Result<Bytes, StorageError> {
        Ok(self.call(|storage| storage.load_mark(vetting::MARK)).await?.unwrap_or_default())
    }

    fn log_changes(&self, before: &State, after: &State) {
        let (local, roster) = (self.me, after.roster());
        if roster.id() != before.roster().id() {
            let number = roster.id().number;
            tracing::info!(target: "chinwag::store", %local, number, "the voters are {roster}");
        }
        if before.roster().exists() && roster.id().origin != before.roster().id().origin {
            tracing::warn!(
                target: "chinwag::store",
                %local,
                "this roster was made without a majority of the last one: writes that only the \
                 missing replicas hold are lost until they return",
            );
        }
        if before.join.is_joining && !after.join.is_joining {
            let (documents, _) = self.held();
            tracing::info!(target: "chinwag::store", %local, documents, "this replica votes");
        }
    }

    /// Adopts a roster if it is newer than the saved one (PROTOCOL.md §6.8.1).
    pub(crate) async fn adopt(&self, roster: &Roster) -> Result<(), Failure> {
        if roster.id() <= self.state().roster().id() {
            return Ok(());
        }
        self.review_after(|state| state.handle_roster(roster)).await
    }

    /// Adds the entry `store` to the metadata of `node`, which marks the node as a replica
    /// (PROTOCOL.md §6.1.1).
    pub(crate) fn advertise(&self, node: &Node) -> Result<(), MetadataError> {
        let mut is_advertised = lock(&self.is_advertised);
        node.set_metadata_entry(members::KEY, self.entry_value())?;
        *is_advertised = true;
        Ok(())
    }

    fn entry_value(&self) -> &'static str {
        match self.storage_failure() {
            Some(_) if !self.is_joining() => members::FAILED,
            _ => members::value(self.is_joining()),
        }
    }

    /// Rewrites the metadata entry `store` if its value is outdated, or if `Node::set_metadata` has
    /// dropped the entry. Does nothing unless the replica is advertised.
    pub(crate) fn keep_advertised(&self) {
        let Ok(node) = self.node() else { return };
        let is_advertised = lock(&self.is_advertised);
        let key = members::KEY;
        let value = self.entry_value();
        if !*is_advertised || node.members().local().metadata.get(key) == Some(value) {
            return;
        }
        match node.set_metadata_entry(key, value) {
            Ok(()) | Err(MetadataError::HasLeft) => self.is_entry_reported.clear(),
            Err(error) if self.is_entry_reported.raise() => tracing::warn!(
                target: "chinwag::store",
                local = %self.me,
                "other replicas refuse this one until the metadata entry `store` fits again: {error}",
            ),
            Err(_) => {}
        }
    }

    /// Removes the entry `store` from the metadata of `node`, and stops restoring it.
    pub(crate) fn withdraw(&self, node: &Node) {
        let mut is_advertised = lock(&self.is_advertised);
        *is_advertised = false;
        // This fails only if the node has left, and then no peer relies on its replica.
        let _has_left = node.remove_metadata_entry(members::KEY);
    }
}
