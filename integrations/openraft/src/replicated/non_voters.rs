//! Replicas that do not vote: learners, and those that were removed from their group.
//!
//! A leader calls only the replicas that its log names, and does not tell one that it was removed.
//! So a replica that hears no leader looks for it. A learner then asks to be added, and any other
//! replica finds out whether it still votes. The leader drops the learners that are gone.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use chinwag::{Cbor, Code};
use futures_lite::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use openraft::ChangeMembers;
use openraft::async_runtime::WatchReceiver;

use super::admission::is_left_out;
use super::leader::Leader;
use super::peers::Peers;
use super::service::{RaftMember, Replica};
use super::wire::{AddLearner, Ids, Standing};
use crate::runtime::grid;

/// The time for which a new voter's finished copy is kept current, for `set_voters` to be repeated.
const ABANDONED_AFTER: Duration = Duration::from_secs(60);

/// Returns whether `sets` are a change of the voters that removes `id`. The log of a removed voter
/// usually ends there, because the leader does not send it the entry that completes the change.
pub(super) fn is_outgoing(id: u64, sets: &[Ids]) -> bool {
    matches!(sets, [old, new] if old.contains(&id) && !new.contains(&id))
}

/// Looks for the leader whenever it has been silent for an election timeout. `known` are the nodes
/// to ask beside the voters in the log.
pub(super) async fn ask_silent_leader(
    replica: &Replica,
    member: &RaftMember,
    mut known: Ids,
) -> Infallible {
    let peers = Peers::of(member);
    let shared = &replica.shared;
    let runtime = &peers.runtime;
    let pause_min = shared.silence_max / 4;
    if !shared.is_learner {
        runtime.sleep(pause_min).await;
    }
    let mut pause = pause_min;
    loop {
        let has_question = if shared.is_learner {
            !shared.founders.are_awaited()
        } else {
            // An empty replica of a shard may have been moved away. Without a number it is taken
            // for a new voter, which stays unready until it is added.
            !shared.is_outside() && (member.shard.is_some() || !replica.voters().is_empty())
        };
        let asks =
            has_question && shared.leader_silence(runtime.now().mono) >= shared.silence_max / 2;
        if asks && let Some((id, leader)) = find_leader(replica, &peers, &mut known).await {
            if !shared.is_learner {
                shared.set_outside(!leader.all_voters().contains(&runtime.id().get()));
            } else if let Ok(client) = peers.client(id) {
                let _is_repeated = client.call_method::<AddLearner>(&Cbor::new(())).await;
            }
        }
        pause = if asks { (pause + pause / 4).min(2 * shared.silence_max) } else { pause_min };
        grid::sleep(runtime, pause).await;
    }
}

/// Probes the `known` nodes and some others once. Returns a leader of this replica's group that
/// knows all changes of the voters which this replica knows. Without a leader, a shard's replica
/// is marked as outside the group if the most recent log does not have it as a voter.
async fn find_leader(replica: &Replica, peers: &Peers, known: &mut Ids) -> Option<(u64, Standing)> {
    let own = replica.answer().progress?;
    known.extend(replica.voters());
    let probe = |id| async move { (id, peers.probe(id, replica.shared.silence_max).await) };
    let asked = &*known | &peers.sample(known);
    let mut probes: FuturesUnordered<_> = asked.into_iter().map(probe).collect();
    let mut answers = BTreeMap::new();
    while let Some((id, answer)) = probes.next().await {
        let Some(answer) = answer.ok().filter(|it| it.is_in(own.group)) else { continue };
        if answer.leads && answer.progress?.last >= own.last.max(own.floor) {
            *known = answer.all_voters();
            return Some((id, answer));
        }
        known.extend(answer.all_voters());
        answers.insert(id, answer);
    }
    let shared = &replica.shared;
    let id = peers.runtime.id().get();
    answers.insert(id, replica.answer());
    if peers.shard.is_some()
        && !shared.is_learner
        && !shared.hears_leader(peers.runtime.now().mono)
        && is_left_out(id, &answers)
    {
        shared.set_outside(true);
    }
    None
}

/// While this replica leads, removes the learners that have stopped or died, and the replicas that
/// an abandoned change of the voters has left behind.
pub(super) async fn drop_gone_learners(replica: &Replica, member: &Arc<RaftMember>) -> Infallible {
    let peers = Peers::of(member);
    let silence_max = replica.shared.silence_max;
    // For each new voter, the time since which it has had its copy.
    let mut copied_at = BTreeMap::new();
    loop {
        grid::sleep(&peers.runtime, silence_max).await;
        remove_demoted_leader(member).await;
        let earlier = std::mem::take(&mut copied_at);
        let Some(leader) = Leader::of(member) else { continue };
        let learners = leader.learners();
        let answers = join_all(learners.iter().map(|&id| peers.probe(id, silence_max))).await;
        let now = peers.runtime.now().mono;
        let mut gone = Ids::new();
        for (id, answer) in learners.into_iter().zip(answers) {
            let is_gone = match answer {
                Ok(answer) if answer.is_learner || answer.is_catching_up => false,
                Ok(_) => {
                    let since = earlier.get(&id).copied().unwrap_or(now);
                    copied_at.insert(id, since);
                    now.since(since) >= ABANDONED_AFTER
                }
                Err(status) => status.code == Code::UnknownService || !peers.sees_any(&[id].into()),
            };
            if is_gone {
                gone.insert(id);
            }
        }
        if let Ok(_no_change_of_voters) = replica.change.try_lock() {
            leader.remove_learners(&gone).await;
        }
    }
}

/// Removes `member` from the group if it leads as a learner, which makes it step down.
///
/// Adding a learner also completes an interrupted change of the voters, and keeps the outgoing ones
/// as learners. Such a leader serves no request, and its heartbeats prevent an election.
async fn remove_demoted_leader(member: &RaftMember) {
    let own = member.raft.server_metrics().borrow_watched().clone();
    let is_learner = own.membership_config.membership().learner_ids().any(|id| id == own.id);
    if own.state.is_leader() && is_learner {
        let removal = ChangeMembers::RemoveNodes([own.id].into());
        let _is_repeated = member.raft.change_membership(removal, false).await;
    }
}
