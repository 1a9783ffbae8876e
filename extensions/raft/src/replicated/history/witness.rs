//! [`Witness`]: the state that a replica saves when it leaves, to notice a program that replays the
//! log to another state.
//!
//! The witness cannot simply serve as a snapshot. Replicas leave at different entries, so each
//! would apply other commands with the new program, and they would differ.

use std::future::pending;
use std::io;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use chinwag::cluster::WeakNode;
use chinwag::extension::WorkGuardExt;
use openraft::LogIdOptionExt;

use crate::log::StoredSnapshot;
use crate::replicated::TARGET;
use crate::replicated::bridge::{Machine, stored};
use crate::replicated::name::GroupName;
use crate::replicated::replica::{RaftMember, Replica};
use crate::replicated::state::loose_digest;
use crate::{RedbLog, ReplicaError, StateMachine};

/// The time that a witness may take. Those of one leave are saved together.
const TIME_MAX: Duration = Duration::from_secs(5);
/// The time that the disk gets for a small witness. A disk that hangs delays a leave by this.
const WRITE_TIME_MIN: Duration = Duration::from_secs(1);
/// The bytes of a witness for which the disk gets that time once more.
const WRITE_STEP_LEN: usize = 8 << 20;

/// The outcome of a replica's check of its witness, and the progress of saving the next.
#[derive(Default)]
pub(crate) struct Witness {
    /// The end of a replica that has failed the check. openraft would wrap it as a storage error.
    refusal: OnceLock<ReplicaError>,
    has_begun_writing: AtomicBool,
}

impl Witness {
    /// Fails if `machine`, which has just applied the entry at `index`, contradicts a witness that
    /// ends there.
    pub(crate) async fn check<S: StateMachine>(
        &self,
        machine: &mut Machine<S>,
        log: &RedbLog,
        index: u64,
    ) -> io::Result<()> {
        if log.witness_end() != Some(index + 1) {
            return Ok(());
        }
        let Some(witness) = log.witness().await? else { return Ok(()) };

        let why = match agrees(machine, log, witness).await {
            Ok(true) => return Ok(()),
            Ok(false) => "the two differ".to_owned(),
            Err(error) => error.to_string(),
        };
        let refusal = self.refusal.get_or_init(|| ReplicaError::OtherProgram { index, why });
        Err(io::Error::other(refusal.clone()))
    }

    /// Returns the real reason for a replica's `end`, if its witness has caused that.
    pub(crate) fn explain(&self, end: ReplicaError) -> ReplicaError {
        match (self.refusal.get(), end) {
            (Some(refusal), _) => refusal.clone(),
            // The replica has done all its work, so a disk that fails now does not fail the leave.
            (None, ReplicaError::Failed(_)) if self.has_begun_writing.load(Relaxed) => {
                ReplicaError::Stopped
            }
            (None, end) => end,
        }
    }
}

/// Returns whether the state of `machine` may equal `witness`. It may replace the state by that.
async fn agrees<S: StateMachine>(
    machine: &mut Machine<S>,
    log: &RedbLog,
    witness: StoredSnapshot,
) -> io::Result<bool> {
    let digest_of = |data: chinwag::Bytes| log.unblock(move || loose_digest(&data));
    let replayed = digest_of(machine.copy().encode().await?).await;
    if replayed == digest_of(witness.data.clone()).await {
        return Ok(true);
    }

    // This program may encode an equal state differently, as when the state has gained a field.
    let mut restore = async || {
        machine.restore_saved(witness.clone()).await?;
        io::Result::Ok(digest_of(machine.copy().encode().await?).await)
    };
    let restored = restore().await?;

    // If one state has several hashes, as a compressed `HashMap` has, a difference proves nothing.
    Ok(restored == replayed || restored != restore().await?)
}

/// Saves the witness of `replica` when its node leaves, after all other work of the node.
/// Dropping the future, as a replica's failure does, saves none.
pub(crate) async fn save_at_leave(node: &WeakNode, replica: &Replica) -> ! {
    let name = format!("the witness of raft {}", replica.shared.name);
    let guard = node.upgrade().and_then(|node| node.work_guard(name).ok());

    if let Some(guard) = guard.map(WorkGuardExt::best_effort) {
        guard.drained_finally().await;
        save_in_time(replica).await;
    }
    pending().await
}

/// Saves a witness, or logs why that has not succeeded within [`TIME_MAX`].
pub(crate) async fn save_in_time(replica: &Replica) {
    let Some(member) = replica.member.get() else { return };
    let saved = member.node.runtime().timeout(TIME_MAX, save(replica, member)).await;
    let Err(error) = saved.map_err(io::Error::other).flatten() else { return };

    let GroupName { machine: group, shard } = replica.shared.name;
    tracing::warn!(
        target: TARGET, group, shard, error = error.to_string(),
        "the replica has saved no witness, so its next start cannot notice a changed `apply`"
    );
}

async fn save(replica: &Replica, member: &RaftMember) -> io::Result<()> {
    let log = &replica.shared.log;
    let copy =
        member.raft.with_state_machine(|machine| Box::pin(std::future::ready(machine.copy())));
    let mut copy = copy.await.map_err(io::Error::other)?;

    // Entry 0 only names the founders.
    let end = copy.meta.last_log_id.next_index();
    if end <= log.witness_end().unwrap_or(1) {
        return Ok(());
    }
    let data = copy.encode().await?;

    let steps = u32::try_from(data.len() / WRITE_STEP_LEN + 1).unwrap_or(u32::MAX);
    replica.shared.witness.has_begun_writing.store(true, Relaxed);
    let write = log.save_witness(stored(&copy.meta, data)?);
    member.node.runtime().timeout(WRITE_TIME_MIN * steps, write).await.map_err(io::Error::other)?
}
