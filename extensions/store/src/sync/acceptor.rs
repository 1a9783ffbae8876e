//! The Paxos acceptor: votes on proposals for the next roster (PROTOCOL.md §6.8.3).
//!
//! Agreeing on the voters does not move any data. Suppose that B and C store the key `k` at
//! `Quorum`, while the third voter, A, lags. C is removed from the roster, and then B. With plain
//! Paxos, the only voter now lacks `k`.
//!
//! The invariant is that each majority of a roster holds the `Quorum` writes of all earlier rosters
//! (within the limits of §6.8.8).
//!
//! So the acceptor adds a step to Paxos. It accepts a proposal only after it has *compared* itself
//! with enough voters to form a majority: it has completed an anti-entropy exchange with each.
//! All of a proposer's ballots for one change carry the id of one *request*. An exchange counts
//! only if it began after that request first arrived. A voter that is *gone*, that is, forgotten or emptied,
//! can never answer. So all voters that are not gone may together stand for a majority.
//!
//! The acceptor also gives no promise to a proposer that wants to remove another voter which is
//! live here and not gone.

use std::collections::BTreeSet;

use chinwag::NodeId;

use super::evidence::{RequestId, Tick};
use super::shared::Shared;
use crate::replica::Failure;
use crate::replica::wire::{Motion, Vote};
use crate::roster::RosterId;
use crate::roster::state::SavedState;

/// Votes on a Paxos message from `proposer`, whose current roster is `under`. A promise or
/// acceptance is saved before the vote is returned. The default `Vote` grants nothing.
pub(crate) async fn vote(
    shared: &Shared,
    (proposer, request): (NodeId, RequestId),
    under: RosterId,
    motion: Motion,
) -> Result<Vote, Failure> {
    let replica = &shared.replica;
    let vote = |is_granted, state: &SavedState| {
        let agreement = &state.agreement;
        Vote { is_granted, promised: agreement.promised, accepted: agreement.accepted.clone() }
    };

    // Noting the request wakes the task `upkeep`, which asks for the exchanges that the replica
    // needs before it may accept.
    let note_request = || {
        let arrived = shared.readiness.evidence().note_request(under, proposer, request);
        replica.standing.notify_change();
        arrived
    };

    match motion {
        // A new replica, which has never written or voted, gets a `Prepare` as an invitation to
        // found a roster. Founders vote at once, so purges must wait for it from now on
        // (PROTOCOL.md §6.10.1).
        Motion::Prepare { removes: None, .. } if replica.standing.state().is_new() => {
            replica.become_participant().await.map(|()| Vote::default())
        }
        Motion::Prepare { ballot, removes } => {
            let objects = replica.standing.replicas(|replicas| {
                removes.is_some_and(|id| replicas.objects_to_removal(proposer, id))
            })?;
            // Two voters that cannot reach each other would otherwise keep removing each other.
            if objects {
                return Ok(Vote::default());
            }

            note_request();
            replica.amend(|state| vote(state.handle_prepare(under, ballot), state)).await
        }
        Motion::Accept { ballot, next, gone } => {
            let asked = note_request();
            // The replica may still lack `Quorum` writes. Its exchanges go on, and count for the
            // next ballot of the same request.
            if !catch_up(shared, under, asked, &gone).await? {
                return Ok(Vote::default());
            }
            replica.amend(|state| vote(state.handle_accept(under, ballot, next), state)).await
        }
        // A greeting only carries the roster, which the handler has already seen.
        Motion::Greet => Ok(Vote::default()),
    }
}

/// Waits up to `timeout` until the replica has compared itself with enough voters of the roster
/// `under` to have every `Quorum` write from before `asked`. Absent voters in `gone` are not
/// needed. Returns `false` on timeout, or if the replica does not vote in that roster.
async fn catch_up(
    shared: &Shared,
    under: RosterId,
    asked: Tick,
    gone: &BTreeSet<NodeId>,
) -> Result<bool, Failure> {
    let until = shared.replica.node()?.now().mono + shared.config.timeout;
    let outcome = shared.wait_for(until, |replicas| {
        let compared = shared.readiness.evidence().compared(under, asked);
        // The replica holds another roster or is joining, so it could not accept anyway.
        if !replicas.state.votes_under(under) {
            return Some(false);
        }
        if replicas.may_accept(&compared, gone) { Some(true) } else { None }
    });
    Ok(outcome.await?.unwrap_or(false))
}
