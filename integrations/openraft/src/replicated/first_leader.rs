//! Spreads the first leaders of new shards over their voters.
//!
//! The preferred voter stands first. But it may start late, or lose the election because its node
//! is busy with founding many shards. The winner then hands over to it.

use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;

use super::leader::Leader;
use super::machine::StateMachine;
use super::service::{MemberOf, Replica};
use crate::shards::preferred;

/// The time after the founding within which the preferred voter must become ready.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// If this run has founded a shard and leads it before the preferred voter has, hands over to that
/// voter when it is ready.
pub(super) async fn yield_to_preferred<S: StateMachine>(
    replica: &Replica<S>,
    member: &Arc<MemberOf<S>>,
) -> Infallible {
    let (runtime, metrics) = (member.node.runtime(), member.raft.server_metrics());
    let has_founded = member.shard.is_some() && replica.standing(|it| !it.founded_with.is_empty());
    let voters = preferred(replica.voters().into_iter(), member.shard);
    let Some(&first) = voters.first().filter(|_| has_founded) else { return pending().await };
    let deadline = runtime.now().mono + WAIT_MAX;
    while runtime.now().mono < deadline {
        runtime.sleep(replica.shared.silence_max / 2).await;
        if metrics.borrow_watched().current_leader == Some(first) {
            break;
        } else if let Some(leader) = Leader::of(member)
            && leader.is_ready(first, replica.shared.committed().map(Into::into)).await
            && let Ok(_no_change_of_voters) = replica.change.try_lock()
            && replica.voters().contains(&first)
            && member.may_stand()
        {
            let _has_stopped = member.raft.trigger().transfer_leader(first).await;
        }
    }
    pending().await
}
