//! A leader that is about to go passes its leadership on, so that writes hardly pause.

use std::cmp::Reverse;
use std::time::Duration;

use chinwag::{Cbor, Code, WeakNode};
use openraft::async_runtime::WatchReceiver;
use openraft::vote::{RaftLeaderId, RaftVote};
use openraft::{Raft, RaftMetrics};

use crate::group::RaftGroup;
use crate::member::{Machine, Member};
use crate::methods::MayStand;

/// The wait for a voter to say whether it would lead. Writes go on meanwhile.
const ASK_TIMEOUT: Duration = Duration::from_millis(500);
/// The wait for one successor. A leave waits 5 s for all of them.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns when another voter leads, or when none can. Does nothing unless this member leads.
pub(crate) async fn hand_over<C: RaftGroup, M: Machine<C>>(raft: &Raft<C, M>, node: &WeakNode) {
    let before = raft.metrics().borrow_watched().clone();
    let others = successors(&before);
    if !before.state.is_leader() || others.is_empty() {
        return;
    }
    // The writes that this member has accepted are answered before the first entry of the next.
    let own = before.vote.leader_id().to_committed();
    let is_replaced = |now: &RaftMetrics<C>| {
        now.last_applied.as_ref().is_some_and(|entry| *entry.committed_leader_id() > own)
    };
    for id in others {
        if would_lead::<C, M>(node, id).await
            && raft.trigger().transfer_leader(id).await.is_ok()
            && raft.wait(Some(TRANSFER_TIMEOUT)).metrics(is_replaced, "a successor").await.is_ok()
        {
            return;
        }
    }
    // A transfer to itself only ends this member's reads and writes. The followers end its lease
    // when they hear of the leave, so a read by that lease could be stale.
    let _has_stopped = raft.trigger().transfer_leader(before.id).await;
}

/// Has a successor stand at once, after openraft has failed on a leader and can ask nobody itself.
#[cfg(feature = "redb")]
pub(crate) async fn abdicate<C: RaftGroup, M: Machine<C>>(raft: &Raft<C, M>, node: &WeakNode) {
    let last = raft.metrics().borrow_watched().clone();
    if last.current_leader != Some(last.id) {
        return;
    }
    for id in successors(&last) {
        if would_lead::<C, M>(node, id).await
            && let Some(client) = node.upgrade().map(|node| node.client::<Member<C, M>>(id))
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
fn successors<C: RaftGroup>(leader: &RaftMetrics<C>) -> Vec<u64> {
    let mut others: Vec<u64> =
        leader.membership_config.voter_ids().filter(|&id| id != leader.id).collect();
    others.sort_by_key(|id| Reverse(leader.replication.as_ref().and_then(|all| all.get(id))));
    others
}

/// Asks a voter whether it runs, has caught up with what it may have lost, and stays.
pub(crate) async fn would_lead<C: RaftGroup, M: Machine<C>>(node: &WeakNode, id: u64) -> bool {
    let Some(client) = node.upgrade().map(|node| node.client::<Member<C, M>>(id)) else {
        return false;
    };
    match client.timeout(ASK_TIMEOUT).call_method::<MayStand>(&Cbor::new(())).await {
        Ok(may_stand) => *may_stand,
        // A member of 0.1.2 cannot be asked.
        Err(status) => status.code == Code::UnknownMethod,
    }
}
