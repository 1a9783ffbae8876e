//! [`Replicated::backup`], and the checks that its state is worth saving.

use std::path::PathBuf;

use futures_lite::StreamExt;
use futures_util::stream::FuturesUnordered;
use openraft::LogIdOptionExt;

use super::bridge::stored;
use super::catch_up::applied;
use super::machine::StateMachine;
use super::peers::Peers;
use super::recovery::{BackupError, last_of, owner};
use super::service::{MemberOf, Replica};
use super::wire::{Ids, Position, Standing};
use super::{Replicated, TARGET};
use crate::log::{Files, Mark, encode};

impl<S: StateMachine> Replicated<S> {
    /// Writes the state of this node's replica to the new file `path`, and returns the index of the
    /// last entry in it. Only [`recover`](Self::recover) accepts the file. On Unix it has the mode
    /// of the log, less the umask.
    ///
    /// If the leader answers, the backup has every write that ended before this call. Otherwise it
    /// has all that the answering replicas know as committed, which may be less, and a warning is
    /// logged. So it needs no majority.
    ///
    /// # Errors
    /// See [`BackupError`]. A replica that is behind gets two election timeouts to catch up.
    pub async fn backup(&self, path: impl Into<PathBuf>) -> Result<u64, BackupError> {
        let replica = self.router.local().ok_or(BackupError::NoReplica)?;
        let member = replica.member.get().ok_or(BackupError::NoReplica)?;
        let (log, runtime) = (&replica.shared.log, member.node.runtime());
        let answers = survey(&replica, member).await;
        check(&replica, member, &answers).await?;

        let copy = member.raft.with_state_machine(|it| Box::pin(std::future::ready(it.copy())));
        let mut copy = runtime.scope(copy).await.map_err(|_| BackupError::NoReplica)?;
        let (last, data) = (last_of::<S>(&copy.meta)?, copy.encode().await?);
        let marks = vec![
            (Mark::Backup, encode(&true)?),
            (Mark::Owner, owner::<S>(runtime.id())?),
            (Mark::Purged, encode(&last)?),
        ];
        Files::of(log).create(path.into(), marks, stored::<S>(&copy.meta, data)?).await?;
        if !answers.iter().any(|it| it.leads) {
            tracing::warn!(
                target: TARGET, group = S::NAME, index = last.index,
                "no leader has answered, so the backup may lack the latest writes"
            );
        }
        Ok(last.index)
    }
}

/// Returns the standings of this replica and of others of its group, up to that of a leader. If no
/// known voter leads, it asks all members, because the voters may have been replaced.
async fn survey<S: StateMachine>(replica: &Replica<S>, member: &MemberOf<S>) -> Vec<Standing> {
    let (peers, shared) = (Peers::of(member), &replica.shared);
    let (voters, mut answers) = (replica.voters(), vec![replica.answer()]);
    let others = &Ids::from_iter(peers.live()) - &voters;
    for ids in [voters, others] {
        let mut probes: FuturesUnordered<_> =
            ids.iter().map(|&id| peers.probe(id, shared.silence_max)).collect();
        while !answers.iter().any(|it| it.leads)
            && let Some(answer) = probes.next().await
        {
            answers.extend(answer.ok().filter(|it| it.is_in(shared.identity.saved())));
        }
    }
    answers
}

/// Fails unless, by these `answers`, the replica is a voter and has applied all committed entries.
async fn check<S: StateMachine>(
    replica: &Replica<S>,
    member: &MemberOf<S>,
    answers: &[Standing],
) -> Result<(), BackupError> {
    let (runtime, progress) = (member.node.runtime(), member.raft.watch_apply_progress());
    let behind = |needed: Position| match progress.get().index() {
        None | Some(0) => BackupError::Empty,
        Some(applied) => BackupError::Behind { applied, needed: needed.index },
    };
    let newest = answers.iter().max_by_key(|it| it.progress.map(|it| it.last));
    let voters: Ids = newest.iter().flat_map(|it| &it.voters).flatten().copied().collect();
    let is_voter = voters.contains(&runtime.id().get());
    if !is_voter && progress.get().index() <= Some(0) {
        return Err(BackupError::Empty);
    } else if !is_voter {
        return Err(BackupError::NotAVoter { voters });
    }
    // A replica that has lost its file knows by its floor how long the log was, also when alone.
    let floor = member.floor.map(Position::from);
    let Some(needed) = answers.iter().filter_map(Standing::committed).chain(floor).max() else {
        return Ok(());
    };
    let caught_up = runtime.timeout(replica.shared.silence_max, applied(member, needed));
    caught_up.await.map_err(|_| behind(needed))
}
