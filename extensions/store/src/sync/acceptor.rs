//! How a replica votes on the next roster (docs/protocol.md §6.8.3).

use std::collections::BTreeSet;

use chinwag::NodeId;

use super::shared::Shared;
use crate::replica::Failure;
use crate::replica::wire::{Motion, Vote};
use crate::roster::RosterId;
use crate::roster::state::State;

/// Votes on a motion of `proposer`, which holds the roster `under`. The vote is saved first.
pub(crate) async fn vote(
    shared: &Shared,
    proposer: NodeId,
    under: RosterId,
    motion: Motion,
) -> Result<Vote, Failure> {
    let replica = &shared.replica;
    let vote = |is_granted, state: &State| {
        let agreement = &state.agreement;
        Vote { is_granted, promised: agreement.promised, accepted: agreement.accepted.clone() }
    };
    match motion {
        Motion::Prepare { ballot, removes } => {
            if replica.census(|census| removes.is_some_and(|id| census.objects(proposer, id)))? {
                return Ok(Vote::default());
            }
            shared.readiness.note_asked(under);
            replica.amend(|state| vote(state.handle_prepare(under, ballot), state)).await
        }
        Motion::Accept { ballot, next, gone } if catch_up(shared, under, &gone).await? => {
            replica.amend(|state| vote(state.handle_accept(under, ballot, next), state)).await
        }
        Motion::Accept { .. } | Motion::Greet => Ok(Vote::default()),
    }
}

/// Waits until the replica has compared itself with enough voters that hold the roster `under`,
/// and returns whether it has. It then has every `Quorum` write of earlier rosters.
async fn catch_up(
    shared: &Shared,
    under: RosterId,
    gone: &BTreeSet<NodeId>,
) -> Result<bool, Failure> {
    let until = shared.replica.node()?.now().mono + shared.config.timeout;
    shared.readiness.note_asked(under);
    let outcome = shared.wait_for(until, |census| {
        let has_caught_up = || census.may_accept(&shared.readiness.compared(census.state), gone);
        if census.state.votes_under(under) { has_caught_up().then_some(true) } else { Some(false) }
    });
    Ok(outcome.await?.unwrap_or(false))
}
