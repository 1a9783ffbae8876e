//! The three ways in which a replica departs: its node leaves, it retires, or an operator forgets
//! it (PROTOCOL.md §6.8.4, §6.8.6).
//!
//! Suppose that C writes the key `k` at `None`, and leaves for good before `k` has spread. The
//! write is lost unless C first *hands over*: it sends the voters the documents that they lack,
//! like a decommissioned node in Cassandra. And until A and B know that C holds nothing more, their
//! purges of tombstones must wait for it.
//!
//! The invariant is that a replica records its hand-over as finished only when a majority of the
//! voters holds its documents, and each later write of it needs a `Quorum`. Until then it stays a
//! *participant*, a replica for which purges wait. (A joining replica that may have missed a purge
//! withholds the documents that could undo a delete.)
//!
//! A replica that leaves or retires takes three steps:
//!
//! - It hands over to one voter, and to enough voters of its own data centre to keep the
//!   `LocalQuorum` writes there.
//! - It sets its *intent*, so that the task `proposer` has it removed from the roster. A leaver may
//!   stay in the roster, for example as one of exactly three voters.
//! - It *seals* itself, so that each further write also waits for a `Quorum`. It then hands over to
//!   a majority, saves that it has, and tells the voters.
//!
//! A leave goes on when a step fails or runs out of time, because the node is stopping. A
//! retirement repeats each step until it succeeds, and fails if no other replica is left.
//! Forgetting is for an absent replica, so it has no hand-over: the writes that only that replica
//! holds are given up.

use std::mem::DropGuard;
use std::sync::Arc;
use std::time::Duration;

use chinwag::cluster::WorkGuard;
use chinwag::limits::LEAVE_GUARD_WAIT_MAX;
use chinwag::protocol::time::Instant;
use chinwag::{NodeId, Status, Timestamp};
use futures_lite::future::{or, zip};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;

use super::evidence::Tick;
use super::exchange::{Exchange, ExchangeGoal};
use super::peers;
use super::shared::{Shared, UPKEEP_EVERY};
use crate::replica::error::{ForgetError, RetireError};
use crate::replica::{Failure, Replica};
use crate::roster::changes::Intent;
use crate::roster::replica_set::{LivePeer, ReplicaSet};

/// The longest time for each of the two steps that need this node to be a member: the first
/// hand-over, and leaving the roster. Together they end before the node announces its leave.
const STEP_MAX: Duration = Duration::from_millis(2_200);
const _: () = assert!(2 * STEP_MAX.as_millis() < LEAVE_GUARD_WAIT_MAX.as_millis());

/// The time in which a leaver begins further hand-overs after one has failed.
const RETRY_TIME: Duration = Duration::from_millis(400);

/// How long a departing replica waits for further voters once one knows of its finished hand-over.
/// The others can learn it from that one.
const ANNOUNCE_TIME: Duration = Duration::from_millis(400);

/// Waits until the node leaves. It then hands over, leaves the roster as far as time allows, and
/// hands over once more when the node's handlers have ended.
pub(crate) async fn on_leave(shared: &Shared, guard: WorkGuard) -> Result<(), Failure> {
    let replica = &shared.replica;
    or(guard.leaving(), replica.disk.closed()).await;

    let begun = replica.node()?.now().mono;
    let mut roots = replica.documents.roots();
    shared.set_intent(Intent::HandOver);
    let asked = shared.readiness.evidence().tick();
    let first = replica.runtime().timeout(STEP_MAX, hand_over(shared, asked, 1)).await;

    leave_roster(shared, begun).await?;

    // A first hand-over that has failed is repeated while the node's handlers end.
    let rest = async {
        if matches!(first, Ok(Ok(true))) {
            return true;
        }
        roots = replica.documents.roots();
        with_retries(shared, || hand_over(shared, asked, 1)).await.unwrap_or(false)
    };
    let (is_reachable, ()) = zip(rest, or(guard.drained_last(), replica.disk.closed())).await;

    // If no hand-over has succeeded, a last one would probably only delay the shutdown. It is then
    // tried only if the documents have changed since the previous attempt.
    if is_reachable || replica.documents.roots() != roots {
        let sealed = seal(shared);
        let has_handed_over = with_retries(shared, || hand_over_finally(shared, sealed)).await?;
        // After a failure this replica stays a participant, so a write needs no quorum.
        shared.set_sealed(has_handed_over);
    }
    Ok(())
}

/// Repeats a hand-over that fails at once, as one can while the roster changes. Voters that are
/// silent are not waited for again. Returns whether an attempt has succeeded.
async fn with_retries<F>(shared: &Shared, attempt: impl Fn() -> F) -> Result<bool, Failure>
where
    F: Future<Output = Result<bool, Failure>>,
{
    let runtime = shared.replica.runtime();
    let until = runtime.now().mono + RETRY_TIME;

    while !attempt().await? {
        let others =
            shared.replica.standing.replicas(|replicas| replicas.other_voters().count())?;
        // Without a live voter, no further attempt could succeed.
        if others == 0 || runtime.now().mono >= until {
            return Ok(false);
        }
        runtime.sleep(RETRY_TIME / 4).await;
    }
    Ok(true)
}

/// Asks for this replica's removal from the roster, and waits for it as long as it is possible, but
/// at most until two `STEP_MAX` after `begun`.
async fn leave_roster(shared: &Shared, begun: Instant) -> Result<(), Failure> {
    // A joining replica may still need this voter's documents and its vote.
    let is_unneeded = |replicas: &ReplicaSet<'_>| {
        let has_joiner = replicas.peers.iter().any(LivePeer::is_joining);
        let is_needed = has_joiner && replicas.state.is_voting() && replicas.may_change();
        if is_needed { None } else { Some(()) }
    };
    shared.wait_for(begun + STEP_MAX, is_unneeded).await?;

    shared.set_intent(Intent::Leave);
    let wall = shared.replica.node()?.now().wall;
    // The replica stays until no further change can come of its leave, and most live voters hold
    // the resulting roster.
    let is_done = |replicas: &ReplicaSet<'_>| {
        if !replicas.may_yet_leave(wall) && is_roster_known(replicas) { Some(()) } else { None }
    };
    shared.wait_for(begun + 2 * STEP_MAX, is_done).await.map(drop)
}

/// Sends the local documents to all live voters concurrently. Returns `true` as soon as `needed`
/// voters hold every document from before `asked`, and the local data centre has the copies that
/// [`ReplicaSet::local_recipients`] names. Returns `false` if too few exchanges succeed.
async fn hand_over(shared: &Shared, asked: Tick, mut needed: usize) -> Result<bool, Failure> {
    let (voters, (local, mut lacking)) = shared.replica.standing.replicas(|replicas| {
        (Vec::from_iter(replicas.other_voters()), replicas.local_recipients())
    })?;

    let push = |peer| async move {
        // An exchange that resumes one from before `asked` can miss later writes, so it is
        // repeated.
        while Exchange::run(shared, peer, ExchangeGoal::HandOver).await? < asked {}
        Ok::<_, Status>(peer)
    };
    let mut pushes: FuturesUnordered<_> = voters.into_iter().map(push).collect();

    while let Some(pushed) = pushes.next().await {
        let Ok(peer) = pushed else { continue };
        if local.contains(&peer) {
            lacking = lacking.saturating_sub(1);
        }
        needed = needed.saturating_sub(1);
        if lacking == 0 && needed == 0 {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Makes each further write wait for a quorum, because the last hand-over may miss it.
/// Returns the tick from which that holds.
fn seal(shared: &Shared) -> Tick {
    shared.set_sealed(true);
    shared.readiness.evidence().tick()
}

/// Hands over to a majority, and on success lets the voters purge without this replica (PROTOCOL.md
/// §6.10.3). The documents are then as safe as `Quorum` writes.
///
/// The replica must no longer take hand-overs itself, because its node refuses calls or it is no
/// voter. Otherwise two departing replicas could each rely on the other.
async fn hand_over_finally(shared: &Shared, asked: Tick) -> Result<bool, Failure> {
    let replica = &shared.replica;
    loop {
        let before = replica.standing.state();
        let recipients_min = replica.standing.replicas(|replicas| replicas.recipients_min())?;
        let has_sent = hand_over(shared, asked, recipients_min).await?;

        // The recipients were counted under the earlier roster, so a new one needs a new hand-over.
        if replica.standing.state().roster().id() != before.roster().id() {
            continue;
        }
        if !has_sent {
            return Ok(false);
        }

        let now = replica.node()?.now().wall;
        let intent = shared.intent();
        let noted = replica.amend(|state| {
            // A replica that has never written or voted begins its first session here, so that the
            // hand-over ends it. A later write would otherwise begin one, for which purges would
            // wait.
            state.begin_first_session(now);
            // A joining replica withholds its documents up to the GC watermark, unless it is
            // *intact*: it has missed no purge. If it has learned that only during this hand-over,
            // it must send again.
            let has_sent_all = before.is_intact() || !state.is_intact();
            if has_sent_all {
                state.note_hand_over(Timestamp::at(now), intent);
            }
            has_sent_all
        });
        if noted.await? {
            announce(replica).await?;
            return Ok(true);
        }
    }
}

/// Sends the local list of participants to the live voters.
async fn announce(replica: &Replica) -> Result<(), Failure> {
    let until = replica.node()?.now().mono + replica.config.timeout;
    let voters: Vec<_> = replica.standing.replicas(|replicas| replicas.other_voters().collect())?;
    let mut greetings: FuturesUnordered<_> =
        voters.into_iter().map(|peer| peers::greet(replica, peer, until)).collect();

    // Once one voter has answered, the others get only `ANNOUNCE_TIME`.
    while let Some(Err(_)) = greetings.next().await {}
    let _late = replica.runtime().timeout(ANNOUNCE_TIME, greetings.count()).await;
    Ok(())
}

/// Returns whether most live voters, if there are any, hold the local replica's roster.
fn is_roster_known(replicas: &ReplicaSet<'_>) -> bool {
    let summaries = replicas.voting_peers().filter_map(LivePeer::summary);
    let live = replicas.voting_peers().count();
    let knowing = summaries.filter(|summary| summary.holds(replicas.roster().id())).count();
    live == 0 || 2 * knowing > live
}

/// Sends the local documents to the voters and removes this replica from the roster, with no time
/// limit. The replica rejoins when the returned guard is dropped, unless it is closed or its node
/// is leaving by then.
pub(crate) async fn retire(shared: &Shared) -> Result<impl Drop, RetireError> {
    let retiring = DropGuard::new((), |()| {
        if shared.replica.node().is_ok_and(|node| !node.is_leaving()) {
            shared.set_sealed(false);
            shared.set_intent(Intent::Stay);
        }
    });

    shared.set_intent(Intent::HandOver);
    let asked = shared.readiness.evidence().tick();
    until_done(shared, || hand_over(shared, asked, 1)).await?;

    shared.set_intent(Intent::Retire);
    let outcome = |replicas: &ReplicaSet<'_>| {
        if !replicas.state.is_in_roster() && is_roster_known(replicas) {
            Some(Ok(()))
        } else if is_last(replicas) {
            Some(Err(RetireError::Last))
        } else {
            None
        }
    };
    shared.wait_for(Instant::FAR_FUTURE, outcome).await?.unwrap_or(Err(RetireError::Closed))?;

    // Users may have written meanwhile.
    let sealed = seal(shared);
    until_done(shared, || hand_over_finally(shared, sealed)).await?;
    Ok(retiring)
}

/// Repeats a hand-over until it succeeds, or no other replica is left.
async fn until_done<F>(shared: &Shared, attempt: impl Fn() -> F) -> Result<(), RetireError>
where
    F: Future<Output = Result<bool, Failure>>,
{
    while !attempt().await? {
        if shared.discovery.is_settled()? && shared.replica.standing.replicas(is_last)? {
            return Err(RetireError::Last);
        }
        let sleep = shared.replica.node()?.sleep(UPKEEP_EVERY / 4);
        sleep.await;
    }
    Ok(())
}

/// Returns whether no other replica is live, and no absent voter can return.
fn is_last(replicas: &ReplicaSet<'_>) -> bool {
    replicas.peers.is_empty() && replicas.missing().into_iter().all(|id| replicas.is_gone(id))
}

/// Marks the absent replica `id` as permanently lost. If enough voters are live, waits for its
/// removal from the roster. That has no time limit: the remaining voters first copy the writes that
/// they lack, and an operator who went on earlier could forget their only holder.
pub(crate) async fn forget(shared: Arc<Shared>, id: NodeId) -> Result<(), ForgetError> {
    let replica = &shared.replica;
    // A replica that has just started may not know yet which voters are live.
    shared.discovery.ask().await?;

    // A new command makes the voters compare again before they accept the removal. A repeated call
    // is not counted, because it would void the comparisons that the first one has begun.
    if replica.standing.replicas(|replicas| !replicas.is_live(id) && !replicas.is_gone(id))? {
        shared.note_command();
    }

    let own = replica.clone();
    replica.to_the_end(async move { mark_forgotten(&own, id).await }).await??;

    // With too few live voters the removal cannot happen now, so the call only leaves its mark.
    if replica.standing.replicas(|replicas| replicas.may_change_soon())? {
        let outcome = |replicas: &ReplicaSet<'_>| removal_outcome(replicas, id);
        shared.wait_for(Instant::FAR_FUTURE, outcome).await?.unwrap_or(Err(ForgetError::Closed))?;
        // The ballot may have brought the record of a later session of `id`, which must end too.
        replica.amend(|state| state.deregister_node(id)).await?;
    }

    shared.readiness.check();
    Ok(())
}

/// Returns the result of forgetting `id`, or `None` while a removal is still awaited.
fn removal_outcome(replicas: &ReplicaSet<'_>, id: NodeId) -> Option<Result<(), ForgetError>> {
    let is_voter = replicas.roster().lists(id);
    // The voter has returned since it was marked.
    if is_voter && !replicas.is_gone(id) {
        return Some(Err(ForgetError::Live(id)));
    }

    // Voters that were forgotten while no majority was live are awaited too.
    if !replicas.gone().is_empty() && replicas.may_change_soon() {
        return None;
    }

    // Too few voters remain live to finish the removal.
    if is_voter {
        return Some(Err(ForgetError::Interrupted(id)));
    }
    Some(Ok(()))
}

/// Saves that `id` is forgotten, and warns if that can lose writes. Fails if
/// `id` is live or unknown.
async fn mark_forgotten(replica: &Replica, id: NodeId) -> Result<(), ForgetError> {
    let marked = replica.amend(|state| {
        let owes_hand_over = replica.standing.replicas_in(&replica.node()?, state, |replicas| {
            if replicas.is_live(id) {
                return Err(ForgetError::Live(id));
            }
            if !is_known(replicas, id) {
                return Err(ForgetError::Unknown(id));
            }
            Ok(replicas.owes_hand_over(id))
        })?;
        state.forget(id);
        Ok::<_, ForgetError>(owes_hand_over)
    });

    if marked.await?? {
        tracing::warn!(
            target: "chinwag::store",
            local = %replica.me,
            "replica {id} is forgotten without a finished hand-over: writes that only it holds are \
             lost",
        );
    }
    Ok(())
}

/// Returns whether the local state, or the ledger of a live peer, names the replica `id`.
fn is_known(replicas: &ReplicaSet<'_>, id: NodeId) -> bool {
    let names =
        |peer: &LivePeer<'_>| peer.ledger().is_some_and(|ledger| ledger.members.contains_key(&id));

    // Only the roster names the id under which this storage has run before.
    replicas.state.ledger.members.contains_key(&id)
        || replicas.roster().lists(id)
        || replicas.state.participants().contains(id)
        || replicas.peers.iter().any(names)
}
