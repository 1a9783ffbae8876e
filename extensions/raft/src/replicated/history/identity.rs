//! [`GroupIdentity`]: the id that tells a group from another group of the same name.
//!
//! Raft takes two entries with the same term and index for the same entry. So two groups must
//! share no term: the founders of a group begin at a random term of at least 2^32. The id of a
//! group is the term of its entry 1, on which Raft itself agrees. Groups of release 0.1.3 and
//! earlier began at term 1, and all have the id 0.

use std::io;
use std::sync::Arc;

use chinwag::Context;
use openraft::RaftLogReader;
use tokio::sync::{Mutex, MutexGuard, OnceCell};

use crate::RedbLog;
use crate::log::{EntryLog, MetadataKey};
use crate::network::Header;
use crate::replicated::state::{AnyTypes, Vtable};
use crate::replicated::wire::{LogId, Position};

/// The range of the first term of a new group. It leaves room for any number of elections, also
/// within the integers that JSON readers keep exact.
const FIRST_TERM_MIN: u64 = 1 << 32;
const FIRST_TERM_MAX: u64 = 1 << 48;
/// The bound of the random part by which a recovery raises the term.
const RECOVERY_STEP_MAX: u64 = 1 << 40;

/// The key of the header that holds a [`GroupClaim`].
const HEADER: &str = "raft group";

/// Returns the term at which a new group begins, given a random number.
pub(crate) fn first_term(random: u64) -> u64 {
    FIRST_TERM_MIN + random % (FIRST_TERM_MAX - FIRST_TERM_MIN)
}

/// Returns the term and id of a recovered group, given the last term of its source and a random
/// number. It is above any term that the old group can have reached since.
pub(crate) fn recovery_term(last: u64, random: u64) -> u64 {
    last.saturating_add(FIRST_TERM_MIN + random % RECOVERY_STEP_MAX)
}

/// Returns the id of a group whose entry 1 has this term.
fn id_of(term: u64) -> u64 {
    if term < FIRST_TERM_MIN { 0 } else { term }
}

/// The group of the replica that makes a call, as the call's header states it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum GroupClaim {
    /// The caller has no entry 1.
    NoneYet,
    /// The id that the caller's entry 1 gives. That entry may still be replaced.
    Unsaved(u64),
    /// The id that the caller has saved for good.
    Saved(u64),
}

impl GroupClaim {
    /// Returns the claim of a call. Handles and members of [`start`](crate::start) make none.
    pub(crate) fn of(cx: &Context) -> Option<Self> {
        let (kind, rest) = cx.headers().get(HEADER)?.split_first()?;
        let id = u64::from_le_bytes(*rest.first_chunk()?);
        match kind {
            0 => Some(Self::NoneYet),
            1 => Some(Self::Unsaved(id)),
            2 => Some(Self::Saved(id)),
            _ => None,
        }
    }

    pub(crate) fn header(self) -> Header {
        let (kind, id) = match self {
            Self::NoneYet => (0, 0),
            Self::Unsaved(id) => (1, id),
            Self::Saved(id) => (2, id),
        };
        (HEADER, [&[kind][..], &id.to_le_bytes()].concat())
    }
}

/// The group id of one replica. Once it is saved in the log, it never changes.
pub(crate) struct GroupIdentity {
    log: RedbLog,
    pub(crate) saved: Arc<OnceCell<u64>>,
    /// See [`GroupIdentity::lock_while_unsaved`].
    unsaved: Mutex<()>,
}

impl GroupIdentity {
    /// Returns an identity without an id. Call [`GroupIdentity::load`] before openraft starts.
    pub(crate) fn new(log: RedbLog) -> Self {
        Self { log, saved: Arc::default(), unsaved: Mutex::new(()) }
    }

    /// Reads the id from the log, if the log has one.
    pub(crate) fn load(&self) -> io::Result<()> {
        if let Some(id) = self.log.metadata::<Option<u64>>(MetadataKey::Group)?.flatten() {
            let _is_loaded_once = self.saved.set(id);
        }
        Ok(())
    }

    /// Returns the id, if it is on the disk.
    pub(crate) fn saved(&self) -> Option<u64> {
        self.saved.get().copied()
    }

    /// Saves `id` unless an id is saved already, and waits until one is on the disk.
    pub(crate) async fn save(&self, id: u64) -> io::Result<()> {
        let save = async || self.log.save_metadata(MetadataKey::Group, Some(id)).await.map(|()| id);
        self.saved.get_or_try_init(save).await.map(drop)
    }

    /// Saves the id if the committed entry `applied` reveals it. Entry 1 does, and so does a later
    /// entry with a small term, because terms never fall along a log.
    pub(crate) async fn learn_from(&self, applied: Position) -> io::Result<()> {
        let index = applied.index;
        let id = id_of(applied.leader.term);
        let reveals_id = index == 1 || (index > 1 && id == 0);
        if self.saved().is_none() && reveals_id {
            self.save(id).await?;
        }
        Ok(())
    }

    /// Returns the claim for this replica's calls, or `None` if the replica has no saved id and
    /// has purged entry 1.
    pub(crate) async fn claim(&self, vtable: &Vtable) -> io::Result<Option<GroupClaim>> {
        if let Some(id) = self.saved() {
            return Ok(Some(GroupClaim::Saved(id)));
        }

        let mut log = EntryLog::<AnyTypes>::new(self.log.clone(), vtable.entries);
        let first = log.try_get_log_entries(1..2).await?.pop();
        let purged = self.log.metadata::<LogId>(MetadataKey::Purged)?;
        let is_purged = purged.is_some_and(|last| last.index >= 1);

        Ok(match first {
            Some(first) => Some(GroupClaim::Unsaved(id_of(first.log_id.leader_id.term))),
            None if is_purged => None,
            None => Some(GroupClaim::NoneYet),
        })
    }

    /// Returns whether this replica may serve a call with `claim`.
    pub(crate) fn accepts(&self, claim: Option<GroupClaim>) -> bool {
        match (self.saved(), claim) {
            // A comparison needs both a saved id and a claim.
            (None, _) | (_, None) => true,
            (Some(own), Some(GroupClaim::Saved(id) | GroupClaim::Unsaved(id))) => own == id,
            // The caller lacks entry 1, which this replica's group has committed.
            (Some(_), Some(GroupClaim::NoneYet)) => false,
        }
    }

    /// Takes a lock if no id is saved yet. A replica holds it from the check of a leader's claim
    /// until it has saved that leader's id, so that a leader of another group cannot replace the
    /// entries in between.
    pub(crate) async fn lock_while_unsaved(&self) -> Option<MutexGuard<'_, ()>> {
        if self.saved().is_some() { None } else { Some(self.unsaved.lock().await) }
    }
}
