//! The Paxos acceptor: votes on proposals for the next roster (PROTOCOL.md §6.8.3).

use std::collections::BTreeSet;

use chinwag::NodeId;

use super::evidence::{RequestId, Tick};
use super::shared::Shared;
use crate::replica::Failure;
use crate::replica::wire::{Motion, Vote};
use crate::roster::RosterId;
use crate::roster::state::SavedState;

/// Votes on a Paxos request from `proposer`, whose current roster is `under`. A promise or
/// acceptance is saved before the vote is returned.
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

    // This starts the exchanges that the replica needs before it may accept.
    let note_request = || {
        let arrived = shared.readiness.evidence().note_request(under, proposer, request);
        replica.standing.notify_change();
        arrived
    };

    match motion {
        // The proposer is about to found a roster with this replica (PROTOCOL.md §6.10.1).
        Motion::Prepare { removes: None, .. } if replica.standing.state().is_new() => {
            replica.become_participant().await.map(|()| Vote::default())
        }
        Motion::Prepare { ballot, removes } => {
            let objects = replica.standing.replicas(|replicas| {
                removes.is_some_and(|id| replicas.objects_to_removal(proposer, id))
            })?;
            if objects {
                return Ok(Vote::default());
            }

            note_request();
            replica.amend(|state| vote(state.handle_prepare(under, ballot), state)).await
        }
        Motion::Accept { ballot, next, gone } => {
            let asked = note_request();
            if !catch_up(shared, under, asked, &gone).await? {
                return Ok(Vote::default());
            }
            replica.amend(|state| vote(state.handle_accept(under, ballot, next), state)).await
        }
        Motion::Greet => Ok(Vote::default()),
    }
}

/// Waits up to `timeout` until the replica has synchronized with enough voters of the roster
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
        if !replicas.state.votes_under(under) {
            return Some(false);
        }
        if replicas.may_accept(&compared, gone) { Some(true) } else { None }
    });
    Ok(outcome.await?.unwrap_or(false))
}
