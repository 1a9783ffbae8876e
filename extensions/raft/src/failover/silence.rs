//! The election after a leader has fallen silent.
//!
//! openraft campaigns after the lease and a random election timeout. Shortening either would also
//! shorten the round trip that writes and votes allow, so this timer replaces openraft's. If its
//! one attempt fails, openraft repeats it.

use std::future::pending;
use std::time::Duration;

use chinwag::protocol::time::Instant;
use openraft::RaftState;
use openraft::vote::{RaftLeaderId, RaftVote};

use super::{candidates, stagger};
use crate::OnNode;
use crate::group::RaftGroup;
use crate::member::{Fsm, Member};
use crate::runtime::grid;

/// Asks for pre-votes whenever the leader has been silent for `campaign_after`, if that is set. It
/// must be longer than the lease.
pub(crate) async fn watch_silence<C: RaftGroup<AsyncRuntime = OnNode>, M: Fsm<C>>(
    member: &Member<C, M>,
    campaign_after: Option<Duration>,
) -> ! {
    let Some(campaign_after) = campaign_after else { pending().await };
    let runtime = member.node.runtime();
    let mut campaigned_for = None;

    loop {
        let due = campaign_time(member, campaign_after).await;
        match due {
            Some(due) if runtime.now().mono < due => runtime.sleep_until(due).await,
            Some(_) if due != campaigned_for && member.may_campaign() => {
                campaigned_for = due;
                let _may_have_ended = member.raft.trigger().elect(true).await;
            }
            // No silence that begins from now on is over sooner.
            _ => grid::sleep(&runtime, campaign_after).await,
        }
    }
}

/// Returns the time at which this member campaigns if the leader stays silent. Returns `None`
/// unless it is a voter that has heard its present leader.
async fn campaign_time<C: RaftGroup<AsyncRuntime = OnNode>, M: Fsm<C>>(
    member: &Member<C, M>,
    campaign_after: Duration,
) -> Option<Instant> {
    // The metrics would not show a vote for another candidate until it is synced.
    let contact = |state: &RaftState<C>| {
        let leader = *state.vote_ref().leader_id().node_id();
        Some((leader, state.last_leader_contact()?))
    };
    let (leader, heard_at) = member.with_state(contact).await.ok()???;

    let runtime = member.node.runtime();
    let rank = candidates(member, leader).iter().position(|&id| id == runtime.id().get())?;
    Some(heard_at.on(&runtime) + campaign_after + stagger(rank))
}
