//! [`Replicated::catch_up`]: waits until the local replica has every acknowledged write.
//!
//! A *round* finds the entry up to which a replica must apply, which Raft calls the read index. It
//! probes the leader for its last committed entry. That leader may have been replaced, so a
//! majority must then answer a probe with the leader's vote. Every release answers probes.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use chinwag::Status;
use futures_lite::StreamExt as _;
use futures_lite::future::or;
use futures_util::stream::FuturesUnordered;
use tokio::sync::SetOnce;
use tokio::task::unconstrained;

use super::finder::{FoundLeader, pause_after};
use super::router::Router;
use super::stale::{NO_COPY, member_with_copy, no_replica, refusal};
use crate::network::BoxFuture;
use crate::replicated::leadership::applied;
use crate::replicated::replica::Signals;
use crate::replicated::wire::{Ids, Position, ProbeAnswer, Progress};
use crate::{Replicated, StateMachine, lock};

const NO_LEADER: &str = "no leader with a majority has answered in time";
const BEHIND: &str = "this replica has not applied the latest writes in time";

impl<S: StateMachine> Replicated<S> {
    /// Waits until this handle's replica has applied every write that finished before the call,
    /// whichever handle made that write. [`read_stale`](Self::read_stale) and a
    /// [watcher](Self::watch) then see those writes.
    ///
    /// It needs answers from the leader and a majority of the voters, and writes nothing to a disk.
    /// Concurrent calls share their messages, so more callers cause no more traffic.
    ///
    /// # Errors
    /// Fails if no leader with a majority answers within the [timeout](Self::timeout), or if the
    /// replica is still behind at that time. Like `read_stale`, it also fails if the handle has no
    /// replica with a copy of the state.
    pub async fn catch_up(&self) -> Result<(), Status> {
        catch_up(&self.router, self.signals.as_deref(), self.timeout).await
    }
}

#[inline(never)]
fn catch_up<'a>(
    router: &'a Arc<Router>,
    signals: Option<&'a Signals>,
    timeout: Duration,
) -> BoxFuture<'a, Result<(), Status>> {
    Box::pin(unconstrained(async move {
        let runtime = &router.peers.runtime;
        runtime.cooperate().await;

        let signals = signals.ok_or_else(|| no_replica(router))?;
        let ended = async {
            signals.ended.wait().await;
            Err(no_replica(router))
        };
        or(ended, runtime.scope(apply_acknowledged(router, timeout))).await
    }))
}

async fn apply_acknowledged(router: &Arc<Router>, timeout: Duration) -> Result<(), Status> {
    let runtime = &router.peers.runtime;
    let deadline = runtime.now().mono + timeout;

    let entry = runtime.timeout_at(deadline, read_index(router)).await;
    let entry = entry.map_err(|_| refusal(router, NO_LEADER))??;

    let member = runtime.timeout_at(deadline, member_with_copy(router)).await;
    let member = member.map_err(|_| refusal(router, NO_COPY))??;

    let replica = router.local().ok_or_else(|| no_replica(router))?;
    let caught_up = runtime.timeout_at(deadline, applied(&replica, &member, entry)).await;
    caught_up.map_err(|_| refusal(router, BEHIND))
}

/// Returns an entry that is at or after every write which ended before this call.
async fn read_index(router: &Arc<Router>) -> Result<Position, Status> {
    let runtime = &router.peers.runtime;
    let began = runtime.now().mono;

    loop {
        let found = router.finder.leader().await.ok_or_else(|| refusal(router, NO_LEADER))??;
        if found.is_foreign {
            return Err(router.finder.founders.refusal(router.name()));
        }

        if let Some(entry) = join_next_round(router).wait().await {
            return Ok(*entry);
        }
        runtime.sleep(pause_after(runtime.now().mono.since(began))).await;
    }
}

/// The rounds of one handle and its clones. One runs at a time, so that the number of callers does
/// not affect the rate of probes.
#[derive(Default)]
pub(super) struct ReadIndexRounds {
    /// The result of the round that has callers, but has not begun.
    next: Mutex<Option<RoundResult>>,
    /// The lock held during a round.
    running: tokio::sync::Mutex<()>,
}

/// The entry that a round has found, or `None` if the round has failed.
type RoundResult = Arc<SetOnce<Option<Position>>>;

/// Returns the result of a round that begins after this call. A running one could miss a write.
fn join_next_round(router: &Arc<Router>) -> RoundResult {
    let mut next = lock(&router.rounds.next);
    if let Some(result) = &*next {
        return result.clone();
    }

    let result = next.insert(RoundResult::default()).clone();
    drop(next);

    // Run in a task: the round holds a lock, and its callers may stop polling.
    router.peers.runtime.spawn(wait_and_run(router.clone(), result.clone()));
    result
}

async fn wait_and_run(router: Arc<Router>, result: RoundResult) {
    let _running = router.rounds.running.lock().await;
    *lock(&router.rounds.next) = None;

    let mut entry = None;
    if let Some(leader) = router.finder.trusted() {
        entry = confirmed_entry(&router, leader).await;
        match entry {
            Some(_) => router.finder.confirm(FoundLeader { leader, is_foreign: false }),
            None => router.finder.forget(leader),
        }
    }
    let _is_the_first = result.set(entry);
}

/// Returns the last committed entry of `leader`, if a majority confirms that it still leads.
async fn confirmed_entry(router: &Router, leader: u64) -> Option<Position> {
    let answer = probe(router, leader).await?;
    let Progress { vote, committed, .. } = answer.progress?;
    let committed = committed?;

    // Only an entry of its own term shows that a leader knows the commits of earlier leaders.
    if !answer.leads || vote.node != leader || committed.leader != vote {
        return None;
    }

    let mut followers = answer.all_voters();
    followers.remove(&leader);
    let ask = |id| async move { (id, probe(router, id).await) };
    let mut probes: FuturesUnordered<_> = followers.into_iter().map(ask).collect();

    let mut confirming = Ids::from([leader]);
    while !answer.is_majority(|id| confirming.contains(id)) {
        let (id, reply) = probes.next().await?;
        let progress = reply.and_then(|reply| reply.progress);
        if progress.is_some_and(|progress| progress.vote == vote) {
            confirming.insert(id);
        }
    }
    Some(committed)
}

/// Returns the answer of the replica `id`, if it is in the group of the local one.
async fn probe(router: &Router, id: u64) -> Option<ProbeAnswer> {
    let shared = router.local()?.shared.clone();
    let answer = router.peers.probe(id, shared.timing.silence_max).await.ok()?;
    if answer.is_in(shared.identity.saved()) { Some(answer) } else { None }
}
