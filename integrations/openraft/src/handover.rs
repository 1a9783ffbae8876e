//! Passes the leadership to another voter before the leader stops, so that writes hardly pause.

use std::cmp::Reverse;
use std::time::Duration;

use chinwag::{Cbor, Code};
use openraft::RaftMetrics;
use openraft::async_runtime::WatchReceiver;
use openraft::vote::{RaftLeaderId, RaftVote};

use crate::group::RaftGroup;
use crate::member::{Machine, Member};
use crate::methods::MayStand;
use crate::shards::preferred;

/// The timeout for asking a voter whether it would take the leadership. Writes go on meanwhile.
pub(crate) const ASK_TIMEOUT: Duration = Duration::from_millis(500);
/// The time that one successor gets to take over. A leave waits 5 s for all attempts together.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);

/// Transfers the leadership, and returns when another voter leads or none can. Does nothing unless
/// this member is the leader.
pub(crate) async fn hand_over<C: RaftGroup, M: Machine<C>>(member: &Member<C, M>) {
    let raft = &member.raft;
    let before = raft.metrics().borrow_watched().clone();
    let others = successors(&before, member.shard);
    if !before.state.is_leader() || others.is_empty() {
        return;
    }
    // This member has answered all writes that it accepted once it has applied an entry of the next
    // leader.
    let own = before.vote.leader_id().to_committed();
    let is_replaced = |now: &RaftMetrics<C>| {
        now.last_applied.as_ref().is_some_and(|entry| *entry.committed_leader_id() > own)
    };
    for id in others {
        if would_lead(member, id).await
            && raft.trigger().transfer_leader(id).await.is_ok()
            && raft.wait(Some(TRANSFER_TIMEOUT)).metrics(is_replaced, "a successor").await.is_ok()
        {
            return;
        }
    }
    // No voter took over. A transfer to itself stops this member's reads and writes. That is needed
    // because the followers end its lease when they learn of the leave, so a lease read could be
    // stale.
    let _has_stopped = raft.trigger().transfer_leader(before.id).await;
}

/// Tells a successor to start an election at once. It is for a leader whose openraft has failed,
/// and so cannot transfer the leadership itself.
#[cfg(feature = "redb")]
pub(crate) async fn abdicate<C: RaftGroup, M: Machine<C>>(member: &Member<C, M>) {
    let last = member.raft.metrics().borrow_watched().clone();
    if last.current_leader != Some(last.id) {
        return;
    }
    for id in successors(&last, member.shard) {
        if would_lead(member, id).await
            && let Some(client) = member.client(id)
        {
            let transfer = openraft::raft::TransferLeaderRequest::new(last.vote.clone(), id, None);
            let (client, transfer) = (client.timeout(ASK_TIMEOUT), Cbor::new(transfer));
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

/// Asks the voter `id` whether it would take the leadership: it runs, has reached its floor, and is
/// not leaving.
pub(crate) async fn would_lead<C: RaftGroup, M: Machine<C>>(
    member: &Member<C, M>,
    id: u64,
) -> bool {
    let Some(client) = member.client(id) else {
        return false;
    };
    match client.timeout(ASK_TIMEOUT).call_method::<MayStand>(&Cbor::new(())).await {
        Ok(may_stand) => *may_stand,
        // A member of release 0.1.2 lacks this method, so assume that it would.
        Err(status) => status.code == Code::UnknownMethod,
    }
}
