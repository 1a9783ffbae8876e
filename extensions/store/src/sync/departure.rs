//! The three ways in which a replica departs: its node leaves, it retires, or an operator forgets
//! it (PROTOCOL.md §6.8.4, §6.8.6).

use std::sync::Arc;
use std::time::Duration;

use chinwag::limits::LEAVE_GUARD_WAIT_MAX;
use chinwag::protocol::time::Instant;
use chinwag::{NodeId, Status, WorkGuard};
use futures_lite::future::{or, zip};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;

use super::exchange::{Exchange, Purpose};
use super::shared::{Shared, UPKEEP_EVERY};
use crate::replica::error::{ForgetError, RetireError};
use crate::replica::{Failure, Replica};
use crate::roster::census::{Census, Peer};
use crate::roster::changes::Intent;

/// The longest time for each of the two steps that need this node to be a member. Together they end
/// before the node announces its leave.
const STEP_MAX: Duration = Duration::from_millis(2_200);
const _: () = assert!(2 * STEP_MAX.as_millis() < LEAVE_GUARD_WAIT_MAX.as_millis());

/// The time in which a leaver begins further hand-overs after one has failed.
const RETRY_TIME: Duration = Duration::from_millis(400);

/// Waits until the node leaves. It then hands over, gives up its seat as far as time allows, and
/// hands over once more when the node's handlers have ended.
pub(crate) async fn on_leave(shared: &Shared, guard: WorkGuard) -> Result<(), Failure> {
    let replica = &shared.replica;
    or(guard.leaving(), replica.closed()).await;
    let (begun, mut roots) = (replica.node()?.now().mono, replica.roots());
    shared.set_intent(Intent::HandOver);
    let first = replica.runtime().timeout(STEP_MAX, hand_over(shared)).await;
    give_up_seat(shared, begun).await?;
    let rest = async {
        if !matches!(first, Ok(Ok(true))) {
            roots = replica.roots();
            _ = hand_over_with_retries(shared).await;
        }
    };
    zip(rest, or(guard.drained(), replica.closed())).await;
    if replica.roots() != roots {
        hand_over_with_retries(shared).await?;
    }
    Ok(())
}

/// Repeats a hand-over that fails at once, as one can while the roster changes. Voters that are
/// silent are not waited for again.
async fn hand_over_with_retries(shared: &Shared) -> Result<(), Failure> {
    let runtime = shared.replica.runtime();
    let until = runtime.now().mono + RETRY_TIME;
    while !hand_over(shared).await?
        && runtime.now().mono < until
        && shared.replica.census(|census| census.voting_peers().next().is_some())?
    {
        runtime.sleep(RETRY_TIME / 4).await;
    }
    Ok(())
}

/// Has this replica removed from the roster, if that is possible in the two steps from `begun`.
async fn give_up_seat(shared: &Shared, begun: Instant) -> Result<(), Failure> {
    // A joining replica may still need this voter's documents and its vote.
    let is_unneeded = |census: &Census<'_>| {
        let has_joiner = census.peers.iter().any(Peer::is_joining);
        (!has_joiner || !census.state.is_voting() || !census.may_change()).then_some(())
    };
    shared.wait_for(begun + STEP_MAX, is_unneeded).await?;
    shared.set_intent(Intent::Leave);
    let wall = shared.replica.node()?.now().wall;
    let is_done = |census: &Census<'_>| {
        (!census.may_yet_leave(wall) && is_roster_known(census)).then_some(())
    };
    shared.wait_for(begun + 2 * STEP_MAX, is_done).await.map(drop)
}

/// Sends the local documents to all live voters concurrently. Returns `true` as soon as one voter
/// has them all, and the local data centre has the copies that [`Census::local_recipients`] names.
async fn hand_over(shared: &Shared) -> Result<bool, Failure> {
    let (voters, (local, mut lacking)) = shared.replica.census(|census| {
        (census.voting_peers().map(|peer| peer.id).collect::<Vec<_>>(), census.local_recipients())
    })?;
    let asked = shared.readiness.evidence().tick();
    let push = |peer| async move {
        // An exchange that resumes an earlier one can miss the writes since then.
        while Exchange::run(shared, peer, Purpose::HandOver).await? < asked {}
        Ok::<_, Status>(peer)
    };
    let mut pushes: FuturesUnordered<_> = voters.into_iter().map(push).collect();
    while let Some(pushed) = pushes.next().await {
        let Ok(peer) = pushed else { continue };
        lacking -= usize::from(local.contains(&peer));
        if lacking == 0 {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns whether most live voters, if there are any, hold the local replica's roster.
fn is_roster_known(census: &Census<'_>) -> bool {
    let knows =
        |peer: &&Peer<'_>| peer.heard.is_some_and(|it| it.badge.holds(census.roster().id()));
    let (live, knowing) =
        (census.voting_peers().count(), census.voting_peers().filter(knows).count());
    live == 0 || 2 * knowing > live
}

/// A guard for a retirement. Dropping it makes the replica want to be a voter again, unless the
/// store is closed or the node is leaving.
pub(crate) struct Retiring<'a>(&'a Shared);

impl Drop for Retiring<'_> {
    fn drop(&mut self) {
        if self.0.replica.node().is_ok_and(|node| !node.is_leaving()) {
            self.0.set_intent(Intent::Stay);
        }
    }
}

/// Sends the local documents to a voter and removes this replica from the roster, with no time
/// limit. The replica rejoins when the returned guard is dropped, unless it is closed by then.
pub(crate) async fn retire(shared: &Shared) -> Result<Retiring<'_>, RetireError> {
    let retiring = Retiring(shared);
    shared.set_intent(Intent::HandOver);
    hand_over_whole(shared).await?;
    shared.set_intent(Intent::Retire);
    let outcome = |census: &Census<'_>| match !census.state.is_seated() && is_roster_known(census) {
        true => Some(Ok(())),
        false => is_last(census).then_some(Err(RetireError::Last)),
    };
    shared.wait_for(Instant::FAR_FUTURE, outcome).await?.unwrap_or(Err(RetireError::Closed))?;
    // Users may have written meanwhile.
    hand_over_whole(shared).await?;
    Ok(retiring)
}

async fn hand_over_whole(shared: &Shared) -> Result<(), RetireError> {
    while !hand_over(shared).await? {
        if shared.survey.is_settled()? && shared.replica.census(is_last)? {
            return Err(RetireError::Last);
        }
        let sleep = shared.replica.node()?.sleep(UPKEEP_EVERY / 4);
        sleep.await;
    }
    Ok(())
}

fn is_last(census: &Census<'_>) -> bool {
    census.peers.is_empty() && census.missing().into_iter().all(|id| census.is_gone(id))
}

/// Marks the absent replica `id` as permanently lost. If enough voters are live, waits for its
/// removal from the roster. That has no time limit: the remaining voters first copy the writes that
/// they lack, and an operator who went on earlier could forget their only holder.
pub(crate) async fn forget(shared: Arc<Shared>, id: NodeId) -> Result<(), ForgetError> {
    let replica = &shared.replica;
    // A replica that has just started may not know yet which voters are live.
    shared.survey.ask().await?;
    shared.note_command();
    let own = replica.clone();
    replica.to_the_end(async move { mark_forgotten(&own, id).await }).await??;
    if replica.census(|census| census.may_change_soon())? {
        let outcome = |census: &Census<'_>| {
            let is_voter = census.roster().voters().contains_key(&id);
            if is_voter && !census.is_gone(id) {
                Some(Err(ForgetError::Live(id)))
            } else if !census.gone().is_empty() && census.may_change_soon() {
                // Voters that were forgotten while no majority was live are awaited too.
                None
            } else {
                Some(if is_voter { Err(ForgetError::Interrupted(id)) } else { Ok(()) })
            }
        };
        shared.wait_for(Instant::FAR_FUTURE, outcome).await?.unwrap_or(Err(ForgetError::Closed))?;
    }
    shared.readiness.check();
    Ok(())
}

/// Saves that `id` is forgotten. Fails if `id` is live or unknown.
async fn mark_forgotten(replica: &Replica, id: NodeId) -> Result<(), ForgetError> {
    let marked = replica.amend(|state| {
        replica.census_of(&replica.node()?, state, |census| {
            let names =
                |it: &Peer<'_>| it.statement().is_some_and(|it| it.members.contains_key(&id));
            // Only the roster names the id under which this storage has run before.
            let is_known = census.state.ledger.members.contains_key(&id)
                || census.roster().voters().contains_key(&id)
                || census.peers.iter().any(names);
            match (census.is_live(id), is_known) {
                (true, _) => Err(ForgetError::Live(id)),
                (false, false) => Err(ForgetError::Unknown(id)),
                (false, true) => Ok(()),
            }
        })?;
        state.ledger.remove(id);
        Ok(())
    });
    marked.await?
}
