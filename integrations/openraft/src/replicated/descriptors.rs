//! Hands over the leadership of a node whose lack of file descriptors shuts out a voter.
//!
//! Such a leader keeps its majority over the connections that it has. But a voter that restarts or
//! loses its connection cannot return, although the other voters could serve with it.

use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;

use super::TARGET;
use super::leader::Leader;
use super::operator::silent_voters;
use super::service::{RaftMember, Replica};
use crate::handover::transfer_or_resume;
use crate::runtime::grid;

const CHECK_EVERY: Duration = Duration::from_secs(2);
/// The pause after a hand-over. If all nodes lack descriptors, the leadership must not circle fast.
const PAUSE: Duration = Duration::from_secs(10);

/// Whenever this replica leads, hands over if its node fails to accept connections while a live
/// voter is silent.
pub(super) async fn yield_without_descriptors(
    replica: &Replica,
    member: &Arc<RaftMember>,
) -> Infallible {
    let runtime = member.node.runtime();
    let mut role = member.raft.server_metrics();
    while role.wait_until(|it| it.state.is_leader()).await.is_ok() {
        let before = failed_accepts(replica, member);
        grid::sleep(&runtime, CHECK_EVERY).await;
        if before.is_none() || failed_accepts(replica, member) <= before {
            continue;
        }
        let Some(successor) = successor(replica, member).await else { continue };
        let Ok(no_change_of_voters) = replica.change.try_lock() else { continue };
        tracing::warn!(
            target: TARGET, group = replica.shared.name.machine, shard = member.shard, successor,
            "the leader hands over, since it accepts no connections: check its descriptor limit"
        );
        let _has_stopped = transfer_or_resume(member, successor).await;
        drop(no_change_of_voters);
        grid::sleep(&runtime, PAUSE).await;
    }
    pending().await
}

/// Returns the node's count of failed accepts, or `None` if every live voter answers.
fn failed_accepts(replica: &Replica, member: &RaftMember) -> Option<u64> {
    let node = member.node.upgrade()?;
    let silent = silent_voters(&member.raft.metrics().borrow_watched(), replica.shared.silence_max);
    let is_shut_out = |id: u64| node.members().get(id.into()).is_some();
    silent.into_iter().any(is_shut_out).then(|| node.stats().accepts_failed)
}

/// Returns another voter that is ready to lead, if this replica leads.
async fn successor(replica: &Replica, member: &Arc<RaftMember>) -> Option<u64> {
    let leader = Leader::of(member)?;
    let own = member.node.runtime().id().get();
    let mut others = Vec::from_iter(replica.voters().into_iter().filter(|id| *id != own));
    // The next id comes first, so that two nodes without descriptors do not just take turns.
    others.sort_by_key(|id| id.wrapping_sub(own));
    for id in others {
        if leader.is_ready(id, replica.shared.committed().map(Into::into)).await {
            return Some(id);
        }
    }
    None
}
