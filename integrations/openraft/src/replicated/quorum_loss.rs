//! Pauses the heartbeats of a leader without a majority, so that the followers which it still
//! reaches help to elect another.
//!
//! openraft's `quorum_loss_probe_interval` does that as soon as the leader's lease lapses. With the
//! default settings, a process that stalls for half a second would then lose its leadership.

use std::convert::Infallible;
use std::future::pending;

use futures_util::future::join_all;
use openraft::RaftMetrics;
use openraft::async_runtime::WatchReceiver;

use super::erased::AnyTypes;
use super::leader::unheard_for;
use super::operator::{missing_voters, silent_voters};
use super::peers::Peers;
use super::service::RaftMember;
use super::shared::Shared;
use super::wire::is_majority;
use crate::runtime::grid;

/// A reason for a leader to let the others elect a new one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Hindrance {
    /// No majority has answered for `silence_max`. Appends go on, so that an answer can end this.
    Unheard,
    /// The leader [blocks a majority](blocks_majority). It pauses its appends too.
    CannotCommit,
}

/// Alternates between pausing and sending heartbeats, each for twice `silence_max`, while `member`
/// leads and has a [`Hindrance`].
pub(super) async fn pause_heartbeats(member: &RaftMember, shared: &Shared) -> Infallible {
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
            let hindrance = if patience.is_zero() {
                Hindrance::Unheard
            } else if blocks_majority(&before, member, shared).await {
                Hindrance::CannotCommit
            } else {
                continue;
            };
            let has_recovered = |now: &RaftMetrics<_>| match hindrance {
                Hindrance::Unheard => unheard_for(now, &runtime) < silence_max,
                Hindrance::CannotCommit => now.local_committed > before.local_committed,
            };
            raft.runtime_config().heartbeat(false);
            shared.set_stepping_aside(Some(hindrance));
            let is_over = metrics.wait_until(|it| !leads(it) || has_recovered(it));
            patience = match runtime.timeout(2 * silence_max, is_over).await {
                Ok(_) => silence_max,
                Err(_) => 2 * silence_max,
            };
            shared.set_stepping_aside(None);
            raft.runtime_config().heartbeat(true);
        }
    }
    pending().await
}

/// Returns whether `leader` can commit nothing, while the other voters might. For example, its disk
/// hangs and it has lost the link to one of two followers, or its link drops large packets.
/// Heartbeats are small and need no disk, so it still hears a majority.
///
/// A hung disk alone is no reason. If all disks are slow, no other leader could be elected.
async fn blocks_majority(
    leader: &RaftMetrics<AnyTypes>,
    member: &RaftMember,
    shared: &Shared,
) -> bool {
    let peers = Peers::of(member);
    let sets = leader.membership_config.get_joint_config();
    let mut faulty = missing_voters(leader, shared, peers.runtime.now().mono);
    if is_majority(sets, |id| !faulty.contains(id)) {
        return false;
    }
    // A live follower that this leader cannot reach may work with another leader.
    let silent = silent_voters(leader, shared.silence_max);
    faulty.retain(|id| *id != leader.id && !silent.contains(id));
    let peers = &peers;
    let probe =
        |id| async move { peers.loses_large_probe(id, shared.silence_max).await.then_some(id) };
    for unreached in join_all(faulty.clone().into_iter().map(probe)).await.into_iter().flatten() {
        faulty.remove(&unreached);
    }
    let live = peers.live();
    is_majority(sets, |id| *id != leader.id && live.contains(id) && !faulty.contains(id))
}
