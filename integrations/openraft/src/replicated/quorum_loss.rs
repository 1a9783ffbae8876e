//! Pauses the heartbeats of a leader without a majority, so that the followers which it still
//! reaches help to elect another.
//!
//! openraft's `quorum_loss_probe_interval` does that as soon as the leader's lease lapses. With the
//! default settings, a process that stalls for half a second would then lose its leadership.

use std::convert::Infallible;
use std::future::pending;

use chinwag::protocol::time::Instant;
use openraft::RaftMetrics;
use openraft::async_runtime::WatchReceiver;

use super::bridge::Types;
use super::leader::unheard_for;
use super::machine::StateMachine;
use super::operator::{missing_voters, silent_voters};
use super::service::MemberOf;
use super::shared::Shared;
use super::wire::is_majority;
use crate::runtime::grid;

/// Alternates between pausing and sending heartbeats, each for twice `silence_max`, while `member`
/// leads and either no majority has answered for `silence_max`, or it [blocks](blocks_majority)
/// one.
pub(super) async fn pause_heartbeats<S: StateMachine>(
    member: &MemberOf<S>,
    shared: &Shared<S>,
) -> Infallible {
    let raft = &member.raft;
    let runtime = member.node.runtime();
    let silence_max = shared.silence_max;
    let mut role = raft.server_metrics();
    let mut metrics = raft.metrics();
    while let Ok(elected) = role.wait_until(|it| it.state.is_leader()).await {
        let leads = |now: &RaftMetrics<_>| now.state.is_leader() && now.vote == elected.vote;
        let mut patience = silence_max;
        loop {
            grid::sleep(&runtime, patience.max(silence_max / 20)).await;
            let before = metrics.borrow_watched().clone();
            if !leads(&before) {
                break;
            }
            patience = silence_max.saturating_sub(unheard_for(&before, &runtime));
            let is_unheard = patience.is_zero();
            if !is_unheard && !blocks_majority(&before, shared, runtime.now().mono) {
                continue;
            }
            let has_recovered = |now: &RaftMetrics<_>| match is_unheard {
                true => unheard_for(now, &runtime) < silence_max,
                false => now.local_committed > before.local_committed,
            };
            raft.runtime_config().heartbeat(false);
            shared.set_stepping_aside(true);
            let is_over = metrics.wait_until(|it| !leads(it) || has_recovered(it));
            patience = match runtime.timeout(2 * silence_max, is_over).await {
                Ok(_) => silence_max,
                Err(_) => 2 * silence_max,
            };
            shared.set_stepping_aside(false);
            raft.runtime_config().heartbeat(true);
        }
    }
    pending().await
}

/// Returns whether `leader` can commit nothing, while the other voters might. For example, its disk
/// hangs and it has lost the link to one of two followers. Heartbeats need no disk, so it still
/// hears a majority.
///
/// A hung disk alone is no reason. If all disks are slow, no other leader could be elected.
fn blocks_majority<S: StateMachine>(
    leader: &RaftMetrics<Types<S>>,
    shared: &Shared<S>,
    now: Instant,
) -> bool {
    let sets = leader.membership_config.get_joint_config();
    let missing = missing_voters(leader, shared, now);
    let silent = silent_voters(leader, shared.silence_max);
    let may_work = |id: &u64| *id != leader.id && (silent.contains(id) || !missing.contains(id));
    !is_majority(sets, |id| !missing.contains(id)) && is_majority(sets, may_work)
}
