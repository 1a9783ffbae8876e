//! Early elections. When chinwag reports the leader dead, a follower does two things:
//!
//! 1. It ends the leader's lease, during which it would refuse every candidate.
//! 2. It asks for pre-votes, in turns with the other voters, until somebody stands for election.
//!
//! The election itself is Raft's own, so a wrong report cannot harm the log. A pre-vote changes no
//! term, and only voters that have ended the lease grant it. So a leader that is alive is replaced
//! only if a majority takes it for dead.

use std::time::Duration;

use chinwag::{Event, NodeRuntime, Watch};
use openraft::Raft;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::Fatal;
use openraft::raft::TransferLeaderRequest;

use crate::group::RaftGroup;
use crate::service::Machine;

/// The time between the first attempts of two voters. Turns avoid split votes, and the next voter
/// steps in if a log is too short to win. They double with each round, for slow links.
const TURN: Duration = Duration::from_millis(5);

/// Runs until openraft or the node ends.
pub(crate) async fn watch<C: RaftGroup, M: Machine<C>>(
    raft: Raft<C, M>,
    mut events: Watch,
    runtime: NodeRuntime,
) {
    let mut metrics = raft.server_metrics();
    let stopped = async { while metrics.changed().await.is_ok() {} };
    let watching = async {
        while let Some(event) = events.next().await {
            if let Event::Died(member) | Event::Left(member) = event
                && replace(&raft, member.id.get(), &runtime).await.is_err()
            {
                break;
            }
        }
    };
    futures_lite::future::or(stopped, watching).await;
}

/// Hastens the election if `gone` is the leader.
async fn replace<C: RaftGroup, M: Machine<C>>(
    raft: &Raft<C, M>,
    gone: u64,
    runtime: &NodeRuntime,
) -> Result<(), Fatal<C>> {
    let current = || raft.server_metrics().borrow_watched().clone();
    let before = current();
    if before.current_leader != Some(gone) || before.id == gone {
        return Ok(());
    }
    let voters: Vec<u64> = before.membership_config.voter_ids().filter(|&id| id != gone).collect();
    let Some(rank) = (0..).zip(&voters).find_map(|(rank, &id)| (id == before.id).then_some(rank))
    else {
        return Ok(());
    };
    // A transfer to another node ends the lease here, and does nothing else.
    let transfer = TransferLeaderRequest::new(before.vote.clone(), gone, None);
    let _only_its_target_refuses = raft.handle_transfer_leader(transfer).await?;

    let until = runtime.now().mono + Duration::from_millis(raft.config().election_timeout_min);
    let mut round = TURN * u32::try_from(voters.len()).unwrap_or(u32::MAX);
    runtime.sleep(TURN * rank).await;
    while current().vote == before.vote && runtime.now().mono < until {
        raft.trigger().elect(true).await?;
        runtime.sleep(round).await;
        round *= 2;
    }
    Ok(())
}
