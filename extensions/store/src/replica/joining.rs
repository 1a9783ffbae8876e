//! The phase of the local replica: in its storage and in its node's metadata (docs/protocol.md
//! §6.3.11).

use std::collections::BTreeSet;
use std::sync::Mutex;

use chinwag::protocol::time::Instant;
use chinwag::{MetadataError, Node, NodeId};

use super::{Failure, OpenError, Replica, members};
use crate::model::key::Key;
use crate::model::lock;
use crate::roster::census::{Access, Leavers};
use crate::roster::phase::{self, JoinMark, Phase};
use crate::roster::{self, Roster};
use crate::storage::any::{AnyStorage, StorageError};

/// The mark as it is saved, and whether the node says that it has this replica.
pub(super) struct Joining {
    mark: Mutex<JoinMark>,
    is_advertised: Mutex<bool>,
    /// Joining replicas that have held nothing at some time of this run.
    blank: Mutex<BTreeSet<NodeId>>,
}

impl Joining {
    /// Reads both marks of a storage. One that has no phase yet gets it before anything else is
    /// saved.
    pub(super) async fn open(
        storage: &dyn AnyStorage,
        is_empty: bool,
    ) -> Result<(Self, Roster), OpenError> {
        let load = async |name| storage.load_mark(name).await.map_err(OpenError::Storage);
        let stored = load(roster::MARK).await?;
        let is_new = is_empty && stored.is_none();
        let roster =
            stored.map_or(Some(Roster::default()), Roster::from_mark).ok_or(OpenError::Mark)?;
        let mark = if let Some(mark) = load(phase::MARK).await? {
            JoinMark::from_mark(&mark).ok_or(OpenError::Mark)?
        } else {
            let phase = if is_new { Phase::Joining } else { Phase::Voting };
            let mark = JoinMark { phase, ..JoinMark::default() };
            storage.save_mark(phase::MARK, mark.to_mark()).await.map_err(OpenError::Storage)?;
            mark
        };
        let (is_advertised, blank) = Default::default();
        Ok((Self { mark: Mutex::new(mark), is_advertised, blank }, roster))
    }
}

impl Replica {
    pub(crate) fn phase(&self) -> Phase {
        lock(&self.joining.mark).phase
    }

    /// Notes that `peer` is joining and holds nothing, which is as good as an exchange with it. So
    /// the replicas of a new store need no more of each other than a greeting before its first
    /// write, and one of them may die right after that.
    pub(super) fn note_blank(&self, peer: NodeId) {
        if self.phase() != Phase::Voting {
            lock(&self.joining.blank).insert(peer);
        }
    }

    pub(crate) fn was_blank(&self, peer: NodeId) -> bool {
        lock(&self.joining.blank).contains(&peer)
    }

    /// Returns the key after which the copy of `keyspace` goes on, if one is under way.
    pub(crate) fn copied(&self, keyspace: &str) -> Option<Key> {
        lock(&self.joining.mark).copied.get(keyspace).cloned()
    }

    /// Whether the copy of any keyspace is under way.
    pub(crate) fn is_copying(&self) -> bool {
        !lock(&self.joining.mark).copied.is_empty()
    }

    /// Saves how far `keyspace` is copied; `None` at its end.
    pub(crate) async fn note_copied(
        &self,
        keyspace: &str,
        last: Option<Key>,
    ) -> Result<(), Failure> {
        let noted = self.change_mark(|mark| match last {
            Some(last) if mark.phase != Phase::Voting => {
                mark.copied.insert(keyspace.into(), last);
            }
            _ => _ = mark.copied.remove(keyspace),
        });
        Ok(noted.await?)
    }

    /// Saves that this replica is a founder, before it takes a write that no other one can get.
    pub(super) async fn found(&self) -> Result<(), Failure> {
        if self.phase() == Phase::Joining
            && self.count_for(Access::Write, Leavers::AllButOne)?.total == 1
        {
            self.change_mark(|mark| mark.phase = mark.phase.max(Phase::Founding)).await?;
        }
        Ok(())
    }

    /// Makes this replica a voter. It has been catching up since `since`.
    pub(crate) async fn finish_joining(&self, since: Instant) -> Result<(), Failure> {
        // Others will go by this roster, so it must name everybody who counts.
        let reported =
            self.census(|census, _, roster| self.reported(census, roster, Access::Write))?;
        let adopted = self.amend(|roster| {
            for (node, has_left) in reported {
                if !roster.members.contains_key(&node) && roster.add(node, |it| self.is_live(it)) {
                    roster.members.entry(node).and_modify(|standing| standing.has_left = has_left);
                }
            }
        });
        adopted.await?;
        if self.change_mark(std::mem::take).await?.phase != Phase::Voting {
            let (local, (documents, _)) = (self.me, self.held());
            tracing::info!(target: "chinwag::store", %local, documents, "this replica has caught up");
            self.census(|census, _, _| census.handle_arrival(since))?;
            self.record_changes().await?;
        }
        Ok(())
    }

    async fn change_mark<T>(
        &self,
        change: impl FnOnce(&mut JoinMark) -> T + Send,
    ) -> Result<T, StorageError> {
        let _saving = self.saving.lock().await;
        let before = lock(&self.joining.mark).clone();
        let mut mark = before.clone();
        let result = change(&mut mark);
        if mark != before {
            let saved = self.storage()?.save_mark(phase::MARK, mark.to_mark()).await;
            self.counted(saved)?;
            *lock(&self.joining.mark) = mark;
            self.keep_advertised();
        }
        Ok(result)
    }

    /// Says in the metadata of `node` that it is a replica (docs/protocol.md §6.1.1).
    pub(crate) fn advertise(&self, node: &Node) -> Result<(), MetadataError> {
        let mut is_advertised = lock(&self.joining.is_advertised);
        node.set_metadata_entry(members::ENTRY.0, self.phase().as_str())?;
        *is_advertised = true;
        Ok(())
    }

    /// Sets the entry again if the phase has changed, or `Node::set_metadata` has dropped it.
    pub(crate) fn keep_advertised(&self) {
        let Ok(node) = self.node() else { return };
        let is_advertised = lock(&self.joining.is_advertised);
        let (key, value) = (members::ENTRY.0, self.phase().as_str());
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

    /// Takes the entry out of the metadata of `node`, for good.
    pub(crate) fn withdraw(&self, node: &Node) {
        let mut is_advertised = lock(&self.joining.is_advertised);
        *is_advertised = false;
        // It fails only if the node has left, and then nobody counts on its replica.
        let _has_left = node.remove_metadata_entry(members::ENTRY.0);
    }
}
