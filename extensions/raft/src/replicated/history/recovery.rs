//! The recovery of a group from one file: a backup, or the log of a replica.

use std::collections::BTreeSet;
use std::hash::BuildHasher;
use std::path::PathBuf;
use std::sync::Arc;
use std::{fmt, io};

use chinwag::NodeId;
use openraft::storage::RaftStateMachine;
use openraft::type_config::alias::{SnapshotMetaOf, VoteOf};
use openraft::{LogIdOptionExt, Membership, RaftLogReader, StoredMembership};

use super::identity::recovery_term;
use super::owner::{Owner, is_other_kind, other_kind};
use crate::log::{EntryLog, Files, MetadataKey, encode};
use crate::network::SyncFuture;
use crate::replicated::bridge::{Machine, stored};
use crate::replicated::name::GroupName;
use crate::replicated::state::{AnyMachine, AnyTypes, Vtable};
use crate::replicated::wire::{Ballot, Ids, LogId, Position};
use crate::{LogError, LogFault, RedbLog, Replicated, StateMachine};

/// The end of the history that [`Replicated::recover`] has found in its source.
///
/// Of several sources from one group, the one with the greatest value is the most complete. The
/// term counts first, because a deposed leader can have many entries that were never committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Recovered {
    /// The term of the source's last entry.
    pub term: u64,
    /// The index of the source's last entry.
    pub index: u64,
    /// Whether the source is known to lack entries: its replica had started with an empty log, and
    /// had not caught up with the group yet.
    pub was_catching_up: bool,
    /// The [shard](crate::Settings::shard) of the source. Any other refuses the new file.
    pub shard: Option<u64>,
}

/// Why [`Replicated::backup`] or [`Replicated::recover`] has failed. No file was written, unless
/// only the final sync of its directory has failed.
#[derive(Clone, thiserror::Error)]
#[non_exhaustive]
pub enum BackupError {
    /// The handle has no running replica: it is a client's, or its replica waits or has ended.
    #[error(
        "this node has no replica that takes part in the group: it has none, or it has ended, or \
         its log is empty and it waits to be admitted; take the backup on a ready voter"
    )]
    NoReplica,
    /// The replica or the file holds no history.
    #[error("the source is empty; use a voter that has caught up, or its file")]
    Empty,
    /// The file belongs to a state machine with another name.
    #[error("the file belongs to the group {0:?}")]
    OtherName(String),
    /// The source of a recovery is damaged, or is neither a log nor a backup.
    #[error("the source {} {why}; keep it, and try another backup or log", path.display())]
    BadSource {
        /// The source file.
        path: PathBuf,
        /// What is wrong with the file.
        why: String,
    },
    /// A file cannot be read or written, is in use, or exists already.
    #[error(transparent)]
    Log(#[from] LogError),
    /// A command or the snapshot does not decode or encode, or the state machine has panicked.
    #[error("the state was not copied: {0}")]
    State(#[source] Arc<io::Error>),
    /// The replica lacks entries of its group: it has lost its file, or was down or cut off.
    #[error(
        "this replica is still catching up: it has applied entry {applied} of at least {needed}; \
         try again later, or take the backup on a ready voter"
    )]
    #[non_exhaustive]
    Behind {
        /// The index of the last entry that the replica has applied.
        applied: u64,
        /// The index that the group's log is known to have reached.
        needed: u64,
    },
    /// The replica was removed from the voters, or is not one yet, so its state is not kept
    /// current.
    #[error(
        "this replica was removed or is no voter yet, so its state is not kept current; take the \
         backup on one of the voters {voters:?}"
    )]
    #[non_exhaustive]
    NotAVoter {
        /// The ids of the voters.
        voters: BTreeSet<u64>,
    },
    /// The replica's group has no leader, and another group of its name has one, as after a
    /// recovery.
    #[error(
        "node {leader} leads another group of the same name, and this replica's group has no \
         leader; take the backup there, or stop this replica and keep its log"
    )]
    #[non_exhaustive]
    OtherGroup {
        /// The id of the other group's leader.
        leader: u64,
    },
    /// No leader with a majority has answered, so the replica may lack writes.
    #[error(
        "no leader with a majority has answered, so a backup could lack writes; restore the \
         majority, or stop this replica and recover the group from its file with \
         `Replicated::recover`"
    )]
    NoMajority,
    /// The backup has waited ten minutes for the node's earlier backups.
    #[error("another backup of this node is still being written or sent; try again later")]
    Busy,
    /// The file was written with [`Once`](crate::Once) and the state lacks it, or the reverse. The
    /// file has kept its contents.
    #[error("{}", other_kind(*needs_once))]
    #[non_exhaustive]
    OtherKind {
        /// Whether the file was written with `Once`.
        needs_once: bool,
    },
}

/// Prints the same text as `Display`, because `main` prints a returned error with `Debug`.
impl fmt::Debug for BackupError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl From<io::Error> for BackupError {
    fn from(error: io::Error) -> Self {
        Self::State(Arc::new(error))
    }
}

impl<S: StateMachine> Replicated<S> {
    /// Makes a new group from one file, as after most replicas have lost their files. It needs no
    /// running node.
    ///
    /// `from` is a [backup](Self::backup) or the log of a stopped replica, and is not changed.
    /// `state` is the state before the first command. The call writes the new file `to`, which is
    /// the log of a group whose only voter is `node`. On Unix, `to` is as private as `from`.
    ///
    /// The new group has every write that is in `from`, even those that no majority had saved.
    /// Writes that `from` lacks are lost. The returned [`Recovered`] shows how recent `from` is, so
    /// that you can choose among several sources.
    ///
    /// To recover a group:
    ///
    /// 1. Stop all old replicas. If the old group still had a majority, it would end the new
    ///    group's replicas with [`OtherGroup`](crate::ReplicaError::OtherGroup).
    /// 2. Call `recover`, and start the replica of `node` on the file `to`.
    /// 3. Start the other replicas on empty logs. [`may_found(false)`](crate::Settings::may_found)
    ///    makes sure that they only join.
    /// 4. Call [`set_voters`](Self::set_voters) with all voters.
    ///
    /// Each call makes a separate group with a new id, so its log never mixes with that of the old
    /// group, or of another recovery. So start only one recovered file. If two such groups see each
    /// other, they log an error and become unready.
    ///
    /// The recovery begins with the latest state that is saved in `from`, and applies only the
    /// later commands. That state is the [witness](StateMachine#changing-the-program) of the last
    /// leave, if the file has one, and otherwise the snapshot. So a changed program can take over a
    /// file on which it [cannot start](crate::ReplicaError::OtherProgram).
    ///
    /// # Errors
    /// See [`BackupError`].
    pub async fn recover(
        from: impl Into<PathBuf>,
        to: impl Into<PathBuf>,
        node: impl Into<NodeId>,
        state: S,
    ) -> Result<Recovered, BackupError> {
        #[expect(clippy::disallowed_types, reason = "there is no node to ask for randomness")]
        let random = std::hash::RandomState::new().hash_one(());
        let from = from.into();
        let files = Files::Real { source: Some(from.clone()) };
        let state = AnyMachine::new(state);
        recover(Vtable::of::<S>(), files, from, to.into(), node.into(), state, random).await
    }

    /// [`Replicated::recover`] on a disk of the simulator: feature `sim`. `seed` determines the id
    /// of the new group, so give each recovery its own.
    ///
    /// # Errors
    /// As [`Replicated::recover`].
    #[cfg(feature = "sim")]
    pub async fn recover_simulated(
        disk: &chinwag_sim::disk::Disk,
        from: impl Into<PathBuf>,
        to: impl Into<PathBuf>,
        node: impl Into<NodeId>,
        state: S,
        seed: u64,
    ) -> Result<Recovered, BackupError> {
        let files = Files::Simulated(disk.clone());
        let state = AnyMachine::new(state);
        recover(Vtable::of::<S>(), files, from.into(), to.into(), node.into(), state, seed).await
    }
}

#[inline(never)]
fn recover(
    vtable: &'static Vtable,
    files: Files,
    from: PathBuf,
    to: PathBuf,
    node: NodeId,
    state: AnyMachine,
    random: u64,
) -> SyncFuture<'static, Result<Recovered, BackupError>> {
    Box::pin(async move {
        let log = files.load(from).await.map_err(source_error)?;
        let name = group_name(vtable, &log)?;
        if is_other_kind(vtable, &log)? {
            return Err(BackupError::OtherKind { needs_once: !vtable.is_in_once });
        }

        let mut copy = replay(vtable, state, log.clone()).await?.copy();
        let last = last_of(&copy.meta)?;
        let data = copy.encode().await?;

        // The new term is also the id of the new group.
        let vote = log.metadata::<VoteOf<AnyTypes>>(MetadataKey::Vote)?;
        let voted = vote.map_or(0, |vote| vote.leader_id.term);
        let term = recovery_term(voted.max(last.leader_id.term), random);

        // The snapshot ends with one more entry, which has the new term and names the only voter.
        let leader = Ballot { term, node: node.get() };
        let end = LogId::from(Position { leader, index: last.index + 1 });
        let voters = Membership::new_with_defaults(vec![Ids::from([node.get()])], []);
        let last_membership = StoredMembership::new(Some(end), voters);
        let meta = SnapshotMetaOf::<AnyTypes> { last_log_id: Some(end), last_membership };

        // openraft after 0.10.2 refuses an entry of a leader whose saved vote has not won.
        let vote = VoteOf::<AnyTypes>::new_committed(term, node.get());

        // A saved vote watermark, although it is empty, tells the replica that it is admitted
        // already.
        let metadata = vec![
            (MetadataKey::Owner, encode(&Owner::new(vtable, name, node))?),
            (MetadataKey::Vote, encode(&vote)?),
            (MetadataKey::Purged, encode(&end)?),
            (MetadataKey::Group, encode(&Some(term))?),
            (MetadataKey::VoteWatermark, encode(&None::<Position>)?),
        ];
        let watermark = log.metadata::<Option<Position>>(MetadataKey::VoteWatermark)?.flatten();
        files.create_log(to, metadata, stored(&meta, data)?).await?;

        let was_catching_up = watermark > Some(last.into());
        Ok(Recovered {
            term: last.leader_id.term,
            index: last.index,
            was_catching_up,
            shard: name.shard,
        })
    })
}

/// Returns the name of the group that has written `log`. Fails if it is of another state machine.
fn group_name(vtable: &Vtable, log: &RedbLog) -> Result<GroupName, BackupError> {
    let machine = vtable.names.unnumbered;
    let Some(owner) = log.metadata::<Owner>(MetadataKey::Owner)? else {
        // The log was written under `crate::start`, which saves no owner and has no shards.
        return Ok(GroupName { machine, shard: None });
    };

    let name = GroupName::parse(machine, owner.group());
    name.ok_or_else(|| BackupError::OtherName(owner.group().into()))
}

/// Replaces the advice of a [`LogError`] to remove the file: the source may be the last copy.
fn source_error(error: LogError) -> BackupError {
    let why = match &error.fault {
        LogFault::NotALog => "is neither a Raft log nor a backup".to_owned(),
        LogFault::Damaged(what) => format!("is damaged ({what})"),
        _ => return error.into(),
    };
    BackupError::BadSource { path: error.path, why }
}

/// Restores the witness of `log` into `state`, or else its snapshot, and applies all later entries.
async fn replay(
    vtable: &Vtable,
    state: AnyMachine,
    log: RedbLog,
) -> io::Result<Machine<AnyMachine>> {
    let mut machine = Machine::with_codec(state, log.clone(), vtable.snapshots);
    if let Some(witness) = log.witness().await? {
        machine.restore_saved(witness).await?;
    } else if let Some(snapshot) = log.snapshot().await? {
        machine.restore_saved(snapshot).await?;
    }

    let mut log = EntryLog::<AnyTypes>::new(log, vtable.entries);
    loop {
        let (last_applied, _) = machine.applied_state().await?;
        let next = last_applied.next_index();
        let entries = log.limited_get_log_entries(next, u64::MAX).await?;
        match entries.first().map(|first| first.log_id.index) {
            None => return Ok(machine),
            Some(first) if first == next => {}
            Some(_) => return Err(io::Error::other(format!("the file lacks entry {next}"))),
        }

        // No writer waits for the outputs, so the entries have no responders.
        let entries = entries.into_iter().map(|entry| Ok((entry, None)));
        machine.apply(futures_lite::stream::iter(entries)).await?;
    }
}

/// Returns the id of the last applied entry. Entry 0 only names the founders, and is no history.
pub(crate) fn last_of(meta: &SnapshotMetaOf<AnyTypes>) -> Result<LogId, BackupError> {
    meta.last_log_id.filter(|last| last.index > 0).ok_or(BackupError::Empty)
}
