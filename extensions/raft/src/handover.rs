//! Passes the leadership to another voter, so that writes hardly pause.

use std::cmp::Reverse;
use std::time::Duration;

use chinwag::messages::Cbor;
use futures_util::future::join_all;
use openraft::RaftMetrics;
use openraft::async_runtime::WatchReceiver;
use openraft::vote::{RaftLeaderId, RaftVote};

use crate::group::RaftGroup;
use crate::member::{Fsm, Member};
use crate::methods::MayCampaign;
use crate::shards::preferred;

/// The timeout for asking a voter whether it would take the leadership. Writes go on meanwhile.
pub(crate) const ASK_TIMEOUT: Duration = Duration::from_millis(500);
/// The time that one successor gets to take over. A leave waits 5 s for all attempts together.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);

/// Transfers the leadership, and returns when another voter leads or none can. Does nothing unless
/// this member is the leader.
pub(crate) async fn hand_over<C: RaftGroup, M: Fsm<C>>(member: &Member<C, M>) {
    let raft = &member.raft;
    if member.shard.is_some() {
        // The leadership of a shard may be on its way to this member just now.
        let election = async {
            let _metrics_are_current = member.with_state(|_| ()).await;
            raft.metrics().wait_until(|metrics| !metrics.state.is_candidate()).await
        };
        let _may_be_undecided = member.node.runtime().timeout(ASK_TIMEOUT, election).await;
    }

    let before = raft.metrics().borrow_watched().clone();
    let others = successors(&before, member.shard);
    if !before.state.is_leader() || others.is_empty() {
        return;
    }

    let is_replaced = |now: &RaftMetrics<C>| is_hand_over_complete(&before, now);
    let mut undecided = Vec::new();
    for id in others {
        let answer = ask_to_lead(member, id).await;
        if answer == Some(true)
            && raft.trigger().transfer_leader(id).await.is_ok()
            && raft.wait(Some(TRANSFER_TIMEOUT)).metrics(is_replaced, "a successor").await.is_ok()
        {
            return;
        }
        if answer != Some(false) {
            undecided.push(id);
        }
    }
    if is_last_resort(member, &undecided) {
        return;
    }

    // No voter took over. A transfer to itself stops this member's reads and writes. That is needed
    // because the followers end its lease when they learn of the leave, so a lease read could be
    // stale.
    let _has_stopped = raft.trigger().transfer_leader(before.id).await;
}

/// Returns whether a member whose node leaves should still be elected, because none of the `others`
/// would lead.
pub(crate) async fn must_campaign<C: RaftGroup, M: Fsm<C>>(
    member: &Member<C, M>,
    others: impl Iterator<Item = u64>,
) -> bool {
    let has_reached_watermark =
        member.raft.data_metrics().borrow_watched().last_log >= member.watermark;
    if !has_reached_watermark || !is_last_resort(member, &[]) {
        return false;
    }

    let answers = join_all(others.map(|id| async move { (id, ask_to_lead(member, id).await) }));
    let undecided = answers.await.into_iter().filter(|(_, answer)| *answer != Some(false));
    is_last_resort(member, &Vec::from_iter(undecided.map(|(id, _)| id)))
}

/// Returns whether a member should lead although its node leaves. It should if no other voter can
/// be elected, as when all leave, because their last writes would otherwise find no leader. The
/// `undecided` voters have not said that they would not lead.
fn is_last_resort<C: RaftGroup, M: Fsm<C>>(member: &Member<C, M>, undecided: &[u64]) -> bool {
    let Some(node) = member.node.upgrade() else { return false };
    let view = node.members();
    let might_be_replaced = undecided.iter().any(|&id| view.get(id.into()).is_some());
    node.is_leaving() && !might_be_replaced && !member.may_read_by_lease
}

/// Returns whether a member that was the leader `before` has nothing more to wait for.
fn is_hand_over_complete<C: RaftGroup>(before: &RaftMetrics<C>, now: &RaftMetrics<C>) -> bool {
    // No leader calls a member that was removed from the group, so it can only step down.
    if now.membership_config.get_node(&now.id).is_none() {
        return !now.state.is_leader();
    }

    // It has answered all writes that it accepted once it has applied an entry of the next leader.
    let own = before.vote.leader_id().to_committed();
    now.last_applied.as_ref().is_some_and(|entry| *entry.committed_leader_id() > own)
}

/// Transfers the leadership to `target`, and waits until this member no longer leads. If no
/// election begins within an election timeout, openraft campaigns again by itself.
#[cfg(feature = "redb")]
pub(crate) async fn transfer<C: RaftGroup, M: Fsm<C>>(member: &Member<C, M>, target: u64) {
    let before = member.raft.server_metrics().borrow_watched().clone();
    if before.state.is_leader() && member.raft.trigger().transfer_leader(target).await.is_ok() {
        member.roles.clone().deposed(&before.vote).await;
    }
}

/// Tells a successor to start an election at once, as Raft's TimeoutNow does. It is for a leader
/// whose openraft has failed, and so cannot transfer the leadership itself.
#[cfg(feature = "redb")]
pub(crate) async fn send_timeout_now<C: RaftGroup, M: Fsm<C>>(member: &Member<C, M>) {
    let last = member.raft.metrics().borrow_watched().clone();
    if last.current_leader != Some(last.id) {
        return;
    }

    for id in successors(&last, member.shard) {
        if would_lead(member, id).await
            && let Some(client) = member.client(id)
        {
            let transfer = openraft::raft::TransferLeaderRequest::new(last.vote.clone(), id, None);
            let client = client.urgent().timeout(ASK_TIMEOUT);
            let transfer = Cbor::new(transfer);
            if client.call_method::<crate::methods::Transfer<C>>(&transfer).await.is_ok() {
                return;
            }
        }
    }
}

/// Returns the other voters, those with the longest logs first.
fn successors<C: RaftGroup>(leader: &RaftMetrics<C>, shard: Option<u64>) -> Vec<u64> {
    let mut others = preferred(leader.membership_config.voter_ids(), shard);
    others.retain(|&id| id != leader.id);
    others.sort_by_key(|id| Reverse(leader.replication.as_ref().and_then(|all| all.get(id))));
    others
}

/// Returns whether the voter `id` says that it would take the leadership: it runs, has reached its
/// vote watermark, and is not leaving.
#[cfg(feature = "redb")]
pub(crate) async fn would_lead<C: RaftGroup, M: Fsm<C>>(member: &Member<C, M>, id: u64) -> bool {
    ask_to_lead(member, id).await == Some(true)
}

/// Asks the voter `id` whether it would take the leadership. Returns `None` without an answer.
async fn ask_to_lead<C: RaftGroup, M: Fsm<C>>(member: &Member<C, M>, id: u64) -> Option<bool> {
    let client = member.client(id)?.urgent().timeout(ASK_TIMEOUT);
    let answer = client.call_method::<MayCampaign>(&Cbor::new(())).await;
    answer.ok().map(|may_campaign| *may_campaign)
}
