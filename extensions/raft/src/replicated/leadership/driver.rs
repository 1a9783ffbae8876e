//! Runs the machine on a replica: gathers its facts, performs its actions, and decides nothing.

use std::collections::BTreeMap;
use std::future::{pending, poll_fn};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use chinwag::NodeRuntime;
use chinwag::messages::Cbor;
use chinwag::protocol::time::Instant;
use futures_lite::future::or;
use futures_lite::{FutureExt as _, StreamExt as _};
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use openraft::RaftMetrics;
use openraft::async_runtime::WatchReceiver;

use super::facts::{Facts, Follower};
use super::messages::{Action, Event, ProbeKind};
use super::monitor::Monitor;
use super::timers::Rule;
use crate::handover::transfer;
use crate::replicated::TARGET;
use crate::replicated::peers::Peers;
use crate::replicated::replica::{
    Leader, RaftMember, Replica, behind, can_serve, since_quorum_ack,
};
use crate::replicated::state::AnyTypes;
use crate::replicated::wire::{AddLearner, Ids, Position};
use crate::runtime::grid;

/// Runs the machine of `replica`.
pub(crate) async fn drive(replica: &Replica, member: &Arc<RaftMember>, monitor: &mut Monitor) -> ! {
    let shared = &replica.shared;
    let runtime = member.node.runtime();
    let mut roles = member.roles.clone();
    let mut metrics = member.raft.metrics();
    let mut running = BTreeMap::new();
    let mut ended = None;

    let mut facts = observe(replica, member);
    shared.leadership().start(&facts);
    loop {
        // A new action of a rule replaces the running one, and so cancels it.
        let actions = shared.leadership().handle(&facts, ended.take());
        for (rule, action) in actions {
            running.insert(rule, perform(replica, member, rule, action).boxed());
        }
        monitor.publish(member, &facts);

        let deadline = shared.leadership().poll_timeout();
        let is_paused = shared.leadership().pause().is_some();
        set_heartbeats(member, !is_paused);

        let role_change = async {
            if !roles.changed().await {
                pending::<()>().await;
            }
            shared.leadership().handle_change(runtime.now().mono);
        };
        // An answer or a commit ends a pause at once. At other times they are too many to follow.
        let progress_in_pause = async {
            if is_paused { unless_ended(metrics.changed().await).await } else { pending().await }
        };
        let end_of_action = poll_fn(|cx| {
            ended = Some(ready!(poll_actions(&mut running, cx)));
            Poll::Ready(())
        });
        let due = or(shared.leader_returned.notified(), grid::sleep_until(&runtime, deadline));
        end_of_action.or(role_change).or(progress_in_pause).or(due).await;

        facts = observe(replica, member);
    }
}

/// Turns the heartbeats on or off, but only if that is a change. Each setting wakes openraft, whose
/// metrics would wake the driver of a paused leader again.
fn set_heartbeats(member: &RaftMember, are_on: bool) {
    let config = member.raft.runtime_config();
    if config.is_heartbeat_enabled() != are_on {
        config.heartbeat(are_on);
    }
}

/// Polls the running actions in the order of their rules. Removes the first that ends.
fn poll_actions(
    running: &mut BTreeMap<Rule, BoxFuture<'_, Event>>,
    cx: &mut Context<'_>,
) -> Poll<(Rule, Event)> {
    for (&rule, action) in &mut *running {
        if let Poll::Ready(event) = action.poll(cx) {
            running.remove(&rule);
            return Poll::Ready((rule, event));
        }
    }
    Poll::Pending
}

/// Returns the present facts of a running replica.
pub(crate) fn observe(replica: &Replica, member: &RaftMember) -> Facts {
    let shared = &replica.shared;
    let runtime = member.node.runtime();
    let metrics = member.raft.metrics().borrow_watched().clone();
    // openraft publishes a new role here first, and that wakes the driver.
    let role = member.raft.server_metrics().borrow_watched().clone();
    let now = runtime.now().mono;
    let behind = behind(&metrics);

    Facts {
        now,
        id: metrics.id,
        shard: member.shard,
        own: replica.answer(),
        leader: role.current_leader.is_some().then(|| role.vote.leader_id.into()),
        elected_with: role.state.is_leader().then(|| role.vote.leader_id.into()),
        can_serve: can_serve(member, &metrics, shared.timing.silence_max),
        since_quorum_ack: since_quorum_ack(&metrics, &runtime),
        committed: metrics.local_committed.map(Into::into),
        followers: followers(member, &metrics, &behind, &runtime, now),
        learners: metrics.membership_config.membership().non_write_voter_ids().collect(),
        entries_behind: behind.into_values().max(),
        is_below_watermark: metrics.last_applied < member.watermark,
        may_campaign: member.may_campaign(),
        is_disk_hung: shared.is_disk_hung(now),
        sync_time: shared.log.sync_time(),
        rival: shared.rivals.leader(),
        awaits_founders: shared.founders.are_awaited(),
    }
}

/// Returns the other replicas that get a leader's log. `behind` has the entries that each lacks.
fn followers(
    member: &RaftMember,
    metrics: &RaftMetrics<AnyTypes>,
    behind: &BTreeMap<u64, u64>,
    runtime: &NodeRuntime,
    now: Instant,
) -> BTreeMap<u64, Follower> {
    let mut followers = BTreeMap::new();
    for (&id, confirmed) in metrics.replication.iter().flatten() {
        if id == metrics.id {
            continue;
        }

        let answered_at = metrics.heartbeat.as_ref().and_then(|answers| *answers.get(&id)?);
        let follower = Follower {
            silence: answered_at.map_or(Duration::MAX, |at| now.since(at.on(runtime))),
            confirmed: confirmed.map(Into::into),
            lacks_entries: behind[&id] > 0,
            is_live: is_live(member, id),
        };
        followers.insert(id, follower);
    }
    followers
}

/// Returns whether gossip has the node `id` as a live member.
fn is_live(member: &RaftMember, id: u64) -> bool {
    member.node.upgrade().is_some_and(|node| node.members().get(id.into()).is_some())
}

/// Performs the `action` of `rule`, and returns the event with which it has ended.
async fn perform(replica: &Replica, member: &Arc<RaftMember>, rule: Rule, action: Action) -> Event {
    let shared = &replica.shared;
    let peers = Peers::of(member);
    let leader = Leader(member.clone());

    match action {
        Action::Probe(ids, timeout, kind) => {
            probe(replica, &peers, rule, ids, timeout, kind).await;
            return Event::Probed;
        }
        Action::AwaitEntry(entry) => {
            let mut log = member.raft.watch_log_progress();
            let last = Some(entry.into());
            let synced = log.wait_until(|progress| {
                progress.as_ref().is_some_and(|flushed| flushed.last_log_id >= last)
            });
            unless_ended(synced.await).await;
            applied(replica, member, entry).await;
        }
        Action::CountFailedAccepts => {
            let count = member.node.upgrade().map_or(0, |node| node.stats().accepts_failed);
            return Event::FailedAccepts(count);
        }
        Action::FindSuccessor(voters) => {
            for id in voters {
                if leader.is_ready(id, shared.committed().map(Into::into)).await {
                    return Event::Successor(Some(id));
                }
            }
            return Event::Successor(None);
        }
        Action::HandOver(successor) => {
            let Ok(_no_change_of_voters) = replica.change.try_lock() else { return Event::Skipped };
            if rule == Rule::Accepts {
                tracing::warn!(
                    target: TARGET, group = shared.name.machine, shard = member.shard, successor,
                    "the leader hands over, since it accepts no connections: check its \
                     descriptor limit"
                );
            }
            transfer(member, successor).await;
        }
        Action::JoinAsLearner(id) => {
            let Ok(client) = peers.client(id) else { return Event::Done };
            let _is_repeated = client.call_method::<AddLearner>(&Cbor::new(())).await;
        }
        Action::RemoveLearners(ids) => {
            let Ok(_no_change_of_voters) = replica.change.try_lock() else { return Event::Skipped };
            leader.remove_learners(&ids).await;
        }
        Action::RemoveSelf => leader.remove_learners(&[peers.runtime.id().get()].into()).await,
    }
    Event::Done
}

/// The prober, which alone fills the table of peers.
async fn probe(
    replica: &Replica,
    peers: &Peers,
    rule: Rule,
    mut ids: Ids,
    timeout: Duration,
    kind: ProbeKind,
) {
    // All the nodes that the replica knows may have been replaced, so a search asks others too.
    if let ProbeKind::Search(_) = kind {
        ids.extend(peers.sample(&ids));
    }

    let ask = |id| async move {
        match kind {
            ProbeKind::Padded => (id, peers.large_probe(id, timeout).await),
            ProbeKind::Small | ProbeKind::Search(_) => (id, peers.probe(id, timeout).await),
        }
    };
    let mut replies: FuturesUnordered<_> = ids.into_iter().map(ask).collect();

    while let Some((id, reply)) = replies.next().await {
        let is_last = reply.as_ref().is_ok_and(|answer| kind.ends_with(answer));
        let reply = reply.map_err(|status| status.code);
        replica.shared.leadership().table.handle_reply(peers.runtime.now().mono, rule, id, reply);
        if is_last {
            break;
        }
    }
}

/// Waits until `member` has applied `entry` or a later one. Never returns if openraft ends first.
pub(crate) async fn applied(replica: &Replica, member: &RaftMember, entry: Position) {
    // Only openraft's report covers a snapshot.
    let reported = async {
        let mut progress = member.raft.watch_apply_progress();
        unless_ended(progress.wait_until_ge(&Some(entry.into())).await).await;
    };
    or(replica.shared.applied.reaches(entry), reported).await;
}

/// Never returns if a wait for openraft has failed, which means that openraft has ended.
async fn unless_ended<T, E>(waited: Result<T, E>) {
    if waited.is_err() {
        pending::<()>().await;
    }
}
