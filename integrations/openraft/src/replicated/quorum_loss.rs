//! Pauses the heartbeats of a leader without a majority, so that the followers which it still
//! reaches help to elect another.
//!
//! openraft's `quorum_loss_probe_interval` does that as soon as the leader's lease lapses. With the
//! default settings, a process that stalls for half a second would then lose its leadership.

use std::convert::Infallible;
use std::future::pending;
use std::time::Duration;

use openraft::RaftMetrics;
use openraft::async_runtime::WatchReceiver;

use super::leader::unheard_for;
use super::machine::StateMachine;
use super::service::MemberOf;
use crate::runtime::grid;

/// Whenever `member` leads and no majority has answered for `silence_max`, alternates between
/// pausing and sending heartbeats, each for twice that time.
pub(super) async fn pause_heartbeats<S: StateMachine>(
    member: &MemberOf<S>,
    silence_max: Duration,
) -> Infallible {
    let (raft, runtime) = (&member.raft, member.node.runtime());
    let (mut role, mut metrics) = (raft.server_metrics(), raft.metrics());
    while let Ok(elected) = role.wait_until(|it| it.state.is_leader()).await {
        let leads = |now: &RaftMetrics<_>| now.state.is_leader() && now.vote == elected.vote;
        let mut patience = silence_max;
        loop {
            grid::sleep(&runtime, patience.max(silence_max / 20)).await;
            if !leads(&metrics.borrow_watched()) {
                break;
            }
            patience = silence_max.saturating_sub(unheard_for(&metrics.borrow_watched(), &runtime));
            if patience.is_zero() {
                raft.runtime_config().heartbeat(false);
                let is_over =
                    metrics.wait_until(|it| !leads(it) || unheard_for(it, &runtime) < silence_max);
                if runtime.timeout(2 * silence_max, is_over).await.is_err() {
                    patience = 2 * silence_max;
                }
                raft.runtime_config().heartbeat(true);
            }
        }
    }
    pending().await
}
