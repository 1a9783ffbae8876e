//! The way of a write through the leader: the queue, the log, and the state machine.

use std::time::Duration;

use chinwag::Status;
use chinwag::protocol::time::Instant;
use futures_lite::future::or;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::ClientWriteError;
use openraft::impls::ProgressResponder;
use tokio::sync::watch;

use super::leader::{Leader, deposed, unknown};
use super::run_to_end::run_to_end;
use super::service::{RaftMember, Replica};
use crate::replicated::bridge::Proposal;
use crate::replicated::request_queue::RequestGuards;
use crate::replicated::state::AnyValue;
use crate::replicated::wire::{LogId, OVERLOADED, Outcome};

/// The approximate bytes that an entry has beside its command.
const ENTRY_OVERHEAD: usize = 64;
/// The most time that a waiting write keeps for its refusal to reach the caller.
const REFUSAL_TIME: Duration = Duration::from_millis(200);
/// The interval at which a waiting write checks that its replica still leads.
const CHECK_EVERY: Duration = Duration::from_millis(250);

/// Replicates and applies `command`. `remaining` is the time until the caller's deadline.
pub(crate) async fn write(
    Leader(member): Leader,
    replica: &Replica,
    command: AnyValue,
    remaining: Duration,
) -> Result<Outcome<AnyValue>, Status> {
    let (command, len) = match (replica.shared.vtable.check_command)(command) {
        // A lone voter's writes count no bytes, because the limit for links would slow its disk.
        Ok((command, _)) if is_lone_voter(&member) => (command, 0),
        Ok((command, len)) => (command, len + ENTRY_OVERHEAD),
        Err(why) => {
            return Ok(Outcome::Refused(format!("the command cannot be replicated: {why}")));
        }
    };

    // The wait in the queue ends before the deadline, so that the caller learns of a refusal.
    let wait_max = remaining - REFUSAL_TIME.min(remaining / 10);
    let runtime = member.node.runtime();
    let answer_by = runtime.now().mono + wait_max;
    let silence_max = time_to_election(&member);
    let leader = || replica.leader().and(Leader::of(&member, silence_max));
    let loses_leadership = async {
        while leader().is_some() {
            let _is_checked = runtime.timeout(CHECK_EVERY, replica.shared.abandoned.wait()).await;
        }
        None
    };
    let mut refusals = replica.shared.refused_by_follower.subscribe();
    let committed_before = last_committed(&member);
    let guards = or(replica.shared.write_queue.enter(len, wait_max), loses_leadership).await;

    if let Some(leader) = leader()
        && guards.is_some()
    {
        // openraft would refuse the write without its lease.
        leader.await_late_answer(silence_max).await;
    }
    if leader().is_none() {
        return Ok(deposed());
    }
    let Some(RequestGuards { caller, permit }) = guards else {
        let is_stuck = last_committed(&member) == committed_before;
        if is_stuck && refusals.has_changed().unwrap_or(false) {
            let why = format!("the write waits behind another, and {}", *refusals.borrow());
            return Ok(Outcome::Refused(why));
        }
        return Ok(Outcome::NotNow(OVERLOADED.into()));
    };

    let (responder, committed, applied) = ProgressResponder::new();
    member.raft.client_write_ff(Proposal(command), Some(responder)).await.map_err(unknown)?;

    // The write is in the backlog until it is applied, even if this handler is cancelled.
    let in_backlog = Box::pin(async move {
        let is_committed = committed.await.is_ok();
        let committed_at = runtime.now().mono;
        let result = applied.await;
        if is_committed {
            permit.finish(committed_at);
        }
        result
    });
    let applied = async { Ok(run_to_end(member.node.runtime(), in_backlog).await) };
    let refused = async { Err(refusal_by_follower(&member, &mut refusals, answer_by).await) };
    let result = or(applied, refused).await?;
    caller.finish();

    match result {
        Ok(Ok(written)) => Ok(Outcome::Done(written.data.expect("a command has an output"))),
        Ok(Err(ClientWriteError::ForwardToLeader(_))) => Ok(deposed()),
        Ok(Err(why)) => Err(unknown(why)),
        Err(_) => Err(unknown("its replica has stopped")),
    }
}

/// Waits until a follower has refused an entry for an unknown field, and then until `answer_by`.
/// Returns the error for a write that still waits then. A timeout would not name the cause.
async fn refusal_by_follower(
    member: &RaftMember,
    refusals: &mut watch::Receiver<String>,
    answer_by: Instant,
) -> Status {
    let _has_a_sender = refusals.changed().await;
    member.node.runtime().sleep_until(answer_by).await;

    let why = refusals.borrow().clone();
    unknown(format!("the write has not finished in time, and {why}"))
}

/// Returns the silence by which the followers have elected another leader. A waiting write is
/// refused then, so that its handle knows that it has not run, and can repeat it at that leader.
/// Waiting for `Timing::silence_max` instead would delay the clients of a cut-off leader.
fn time_to_election(member: &RaftMember) -> Duration {
    let config = member.raft.config();
    Duration::from_millis(config.election_timeout_max + config.election_timeout_min)
}

fn last_committed(member: &RaftMember) -> Option<LogId> {
    member.raft.data_metrics().borrow_watched().local_committed
}

fn is_lone_voter(member: &RaftMember) -> bool {
    let metrics = member.raft.server_metrics();
    let now = metrics.borrow_watched();
    let sets = now.membership_config.get_joint_config();
    sets.iter().all(|set| set.len() == 1)
}
