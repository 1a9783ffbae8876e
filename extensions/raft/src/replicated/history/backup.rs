//! [`Replicated::backup`], and the checks that its state is worth saving.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use chinwag::extension::{Backup, NodeExt};
use chinwag::node_runtime::JoinError;
use chinwag::{Bytes, NodeRuntime};
use futures_lite::StreamExt;
use futures_util::stream::FuturesUnordered;
use openraft::LogIdOptionExt;
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::task::unconstrained;

use super::owner::Owner;
use super::recovery::{BackupError, last_of};
use crate::log::{Files, MetadataKey, encode};
use crate::network::BoxFuture;
use crate::replicated::bridge::stored;
use crate::replicated::handle::Router;
use crate::replicated::leadership::applied;
use crate::replicated::peers::Peers;
use crate::replicated::replica::{RaftMember, Replica};
use crate::replicated::wire::{Ids, ProbeAnswer};
use crate::{Replicated, StateMachine};

/// The time that a backup waits for the node's earlier ones, whose disk or reader may hang.
const PERMIT_TIMEOUT: Duration = Duration::from_mins(10);

impl<S: StateMachine> Replicated<S> {
    /// Writes the state of this node's replica to the new file `path`, and returns the index of the
    /// last log entry that the backup includes. The replica must be a voter.
    ///
    /// The backup has every write that finished before this call. To be sure of that, the replica
    /// must reach a leader and a majority of the voters.
    ///
    /// A replica cannot start on a backup. Use [`recover`](Self::recover) to make a new group from
    /// it. On Unix, the file gets the permissions of the log's file, less the umask.
    ///
    /// A backup holds a copy of the state in memory. To limit that memory, a node makes only one
    /// backup at a time, even if it runs several groups.
    ///
    /// # Errors
    /// See [`BackupError`]. The call does not use the handle's timeout. It looks for a leader for
    /// two [election timeouts](crate::Settings::election_timeout), or for up to eight if some
    /// members do not answer. If this replica is behind, the call waits two more election timeouts
    /// for it to catch up.
    pub async fn backup(&self, path: impl Into<PathBuf>) -> Result<u64, BackupError> {
        Ok(backup(&self.router, Some(path.into())).await?.index)
    }
}

/// Writes a backup to `path`. Without one, the result holds the file's bytes.
#[inline(never)]
pub(crate) fn backup(
    router: &Router,
    path: Option<PathBuf>,
) -> BoxFuture<'_, Result<Backup, BackupError>> {
    Box::pin(unconstrained(async move {
        let replica = router.local().ok_or(BackupError::NoReplica)?;
        let member = replica.member.get().ok_or(BackupError::NoReplica)?;
        let runtime = member.node.runtime();

        let round = ProbeRound::until_leader(&replica, member).await;
        let Some(leader) = round.leader() else {
            return Err(match round.foreign_leader {
                Some(leader) => BackupError::OtherGroup { leader },
                None => BackupError::NoMajority,
            });
        };
        check(&replica, member, leader).await?;

        let permit = acquire_permit(member, &runtime).await?;
        // Work on a blocking thread cannot be cancelled, so a task holds the permit until it ends.
        let written = runtime.spawn(write(replica.clone(), path, permit));
        match written.await {
            Ok(backup) => backup,
            Err(JoinError::Panicked) => {
                Err(io::Error::other("the snapshot's serde code has panicked").into())
            }
            Err(_) => Err(BackupError::NoReplica),
        }
    }))
}

/// Waits until the node's earlier backups have ended, for at most [`PERMIT_TIMEOUT`].
async fn acquire_permit(
    member: &RaftMember,
    runtime: &NodeRuntime,
) -> Result<OwnedMutexGuard<BackupPermit>, BackupError> {
    let lock = member.node.upgrade().map(|node| node.parts().shared::<Mutex<BackupPermit>>());
    let permit = lock.ok_or(BackupError::NoReplica)?.lock_owned();
    match runtime.timeout(PERMIT_TIMEOUT, permit).await {
        Ok(permit) => Ok(permit),
        Err(_) if runtime.has_ended() => Err(BackupError::NoReplica),
        Err(_) => Err(BackupError::Busy),
    }
}

/// The right to hold a backup in memory. Each node has one.
#[derive(Default)]
struct BackupPermit;

/// The bytes of a backup, which keep the node's permit until they are sent and freed.
struct BackupImage {
    bytes: Bytes,
    _permit: OwnedMutexGuard<BackupPermit>,
}

impl AsRef<[u8]> for BackupImage {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Copies the replica's present state to `path`, or without one into the result.
async fn write(
    replica: Arc<Replica>,
    path: Option<PathBuf>,
    permit: OwnedMutexGuard<BackupPermit>,
) -> Result<Backup, BackupError> {
    let member = replica.member.get().ok_or(BackupError::NoReplica)?;
    let log = &replica.shared.log;

    let copy =
        member.raft.with_state_machine(|machine| Box::pin(std::future::ready(machine.copy())));
    let mut copy = copy.await.map_err(|_| BackupError::NoReplica)?;
    let last = last_of(&copy.meta)?;
    let data = copy.encode().await?;

    // The record `Backup` keeps a replica from starting on this file.
    let shared = &replica.shared;
    let owner = Owner::new(shared.vtable, shared.name, member.node.runtime().id());
    let metadata = vec![
        (MetadataKey::Backup, encode(&true)?),
        (MetadataKey::Owner, encode(&owner)?),
        (MetadataKey::Purged, encode(&last)?),
    ];
    let snapshot = stored(&copy.meta, data)?;

    let mut backup = Backup::default();
    backup.index = last.index;
    if let Some(path) = path {
        Files::of(log).create_backup(path, metadata, snapshot).await?;
    } else {
        let bytes = log.image(metadata, snapshot).await?;
        backup.file = Bytes::from_owner(BackupImage { bytes, _permit: permit });
    }
    Ok(backup)
}

/// The answers to one round of probes.
struct ProbeRound {
    /// The answers of this replica and of others of its group, by their ids.
    answers: BTreeMap<u64, ProbeAnswer>,
    /// A node that leads another group of the same name.
    foreign_leader: Option<u64>,
}

impl ProbeRound {
    /// Repeats the round for a while if it finds no leader. An election may be under way, or this
    /// node may not have joined yet.
    async fn until_leader(replica: &Replica, member: &RaftMember) -> Self {
        let runtime = member.node.runtime();
        let deadline = runtime.now().mono + replica.shared.timing.silence_max;
        loop {
            let is_last = runtime.now().mono >= deadline;
            let round = Self::take(replica, member).await;
            if is_last || round.leader().is_some() {
                return round;
            }
            runtime.sleep(replica.shared.timing.silence_max / 20).await;
        }
    }

    /// Asks until a leader is certain: first the known voters, and then all members, because the
    /// voters may have been replaced.
    async fn take(replica: &Replica, member: &RaftMember) -> Self {
        let peers = &Peers::of(member);
        let shared = &replica.shared;
        let voters = replica.voters();
        let answers = BTreeMap::from([(peers.runtime.id().get(), replica.answer())]);
        let mut round = Self { answers, foreign_leader: None };

        let others = &Ids::from_iter(peers.live()) - &voters;
        for ids in [voters, others] {
            let probe = |id| async move { (id, peers.probe(id, shared.timing.silence_max).await) };
            let mut probes: FuturesUnordered<_> = ids.into_iter().map(probe).collect();
            while round.leader().is_none()
                && let Some((id, answer)) = probes.next().await
            {
                match answer {
                    Ok(answer) if answer.is_in(shared.identity.saved()) => {
                        round.answers.insert(id, answer);
                    }
                    Ok(answer) if answer.leads => round.foreign_leader = Some(id),
                    _ => {}
                }
            }
        }
        round
    }

    /// Returns the answer of a leader, if a majority has answered with its vote. Its own word is
    /// not enough, because it may have been replaced while it was paused or cut off.
    fn leader(&self) -> Option<&ProbeAnswer> {
        let vote = |id: &u64| Some(self.answers.get(id)?.progress?.vote);
        let found = self.answers.iter().find(|(leader, answer)| {
            answer.leads && answer.is_majority(|id| vote(id) == vote(leader))
        });
        found.map(|(_, answer)| answer)
    }
}

/// Fails unless, by the answer of its `leader`, the replica is a voter and has applied all
/// committed entries.
async fn check(
    replica: &Replica,
    member: &RaftMember,
    leader: &ProbeAnswer,
) -> Result<(), BackupError> {
    let runtime = member.node.runtime();
    let progress = member.raft.watch_apply_progress();

    // The log of a removed voter can end in the middle of the change, so only the new set counts.
    let voters = leader.voters.last().cloned().unwrap_or_default();
    let is_voter = voters.contains(&runtime.id().get());
    if !is_voter {
        let is_empty = progress.get().index() <= Some(0);
        return Err(if is_empty { BackupError::Empty } else { BackupError::NotAVoter { voters } });
    }

    let needed = leader.committed().ok_or(BackupError::Empty)?;
    let caught_up = applied(replica, member, needed);
    if runtime.timeout(replica.shared.timing.silence_max, caught_up).await.is_ok() {
        return Ok(());
    }
    match progress.get().index() {
        None | Some(0) => Err(BackupError::Empty),
        Some(applied) => Err(BackupError::Behind { applied, needed: needed.index }),
    }
}
