//! Early elections. When the leader's process is known to have ended, a follower does two things:
//!
//! 1. It ends the leader's lease, during which it would refuse every candidate.
//! 2. It asks for pre-votes, taking turns with the other voters, until an election begins.
//!
//! The election itself is Raft's own, so a wrong report cannot harm the log. But openraft never
//! renews an ended lease within its term. So the lease of a leader that is only silent must run
//! out: otherwise two followers that were cut off on different days would depose it. A replica then
//! asks for pre-votes once, in its turn and sooner than openraft would.

#[cfg(feature = "redb")]
mod silence;

use std::time::Duration;

use chinwag::cluster::Cause;
use chinwag::{Event, Watch};
use openraft::async_runtime::WatchReceiver;
use openraft::errors::Fatal;
use openraft::raft::TransferLeaderRequest;

#[cfg(feature = "redb")]
pub(crate) use self::silence::watch_silence;
use crate::group::RaftGroup;
use crate::handover;
use crate::member::{Fsm, Member};
use crate::shards::preferred;

/// The time between the first attempts of two voters. Taking turns avoids split votes, and lets the
/// next voter try if a log is too short to win. The interval doubles with each round, for slow
/// links.
const STAGGER: Duration = Duration::from_millis(5);

/// Starts an early election whenever `events` show that the leader's process has ended. Runs until
/// the node ends, or a call of openraft fails.
pub(crate) async fn watch<C: RaftGroup, M: Fsm<C>>(member: &Member<C, M>, mut events: Watch) {
    while let Some(event) = events.next().await {
        if let Some(gone) = ended_process(&event)
            && replace(member, gone).await.is_err()
        {
            break;
        }
    }
}

/// Returns the id of the node whose process has ended, if `event` is evidence of that.
fn ended_process(event: &Event) -> Option<u64> {
    match event {
        Event::Left(member) => Some(member.id.get()),
        Event::Died(member) => {
            let cause = member.death.as_ref()?.cause;
            let has_ended = matches!(cause, Cause::Refused | Cause::Superseded | Cause::Evicted);
            has_ended.then_some(member.id.get())
        }
        _ => None,
    }
}

/// Ends the lease and starts an early election, if the node `gone` is the current leader.
async fn replace<C: RaftGroup, M: Fsm<C>>(
    member: &Member<C, M>,
    gone: u64,
) -> Result<(), Fatal<C>> {
    let raft = &member.raft;
    let runtime = member.node.runtime();
    let current = || raft.server_metrics().borrow_watched().clone();
    let before = current();
    if before.current_leader != Some(gone) || before.id == gone {
        return Ok(());
    }

    let voters = candidates(member, gone);
    let Some(rank) = voters.iter().position(|&id| id == before.id) else {
        // This member is no voter, so it takes no part in the election.
        return Ok(());
    };

    // A transfer that names another node as its target only ends the lease on this member.
    let transfer = TransferLeaderRequest::new(before.vote.clone(), gone, None);
    let _only_its_target_refuses = raft.handle_transfer_leader(transfer).await?;

    let others = voters.iter().copied().filter(|&id| id != before.id);
    let must_campaign = handover::must_campaign(member, others).await;
    let campaigns = || must_campaign || member.may_campaign();

    let election_timeout = Duration::from_millis(raft.config().election_timeout_min);
    let until = runtime.now().mono + election_timeout;
    let mut round = stagger(voters.len());
    runtime.sleep(stagger(rank)).await;

    // The attempts end when the vote changes, because an election has then begun.
    while campaigns() && current().vote == before.vote && runtime.now().mono < until {
        raft.trigger().elect(true).await?;
        runtime.sleep(round).await;
        round *= 2;
    }
    Ok(())
}

/// Returns the voters other than `leader`, in the order of their turns.
fn candidates<C: RaftGroup, M: Fsm<C>>(member: &Member<C, M>, leader: u64) -> Vec<u64> {
    let metrics = member.raft.server_metrics();
    let mut voters =
        preferred(metrics.borrow_watched().membership_config.voter_ids(), member.shard);
    voters.retain(|&id| id != leader);
    voters
}

/// Returns how long it takes until `count` voters have each had their first turn.
fn stagger(count: usize) -> Duration {
    STAGGER * u32::try_from(count).unwrap_or(u32::MAX)
}
