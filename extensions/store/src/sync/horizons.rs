//! [`Horizons`]: requests the exchanges that let each voter's horizon follow the watermark
//! (PROTOCOL.md §6.5.9).
//!
//! An old copy keeps the purged keys beyond its horizon, which ends at the latest exchange. So a
//! voter confirms a purge only after these exchanges. In a small store with the default settings,
//! the regular ones are always recent enough.

use chinwag::{NodeId, Timestamp};

use super::shared::Shared;
use crate::model::lock;
use crate::replica::Failure;
use crate::roster::replica_set::ReplicaSet;

/// The progress of purges at the last look. Exchanges are requested only when it changes, so that a
/// peer whose exchanges do not count is not asked again and again.
#[derive(Default, PartialEq, Eq)]
pub(super) struct Horizons {
    watermark: Timestamp,
    /// Whether a tombstone has reached half of `purge_after`.
    is_purge_near: bool,
}

impl Horizons {
    /// Requests an exchange with each voter whose latest one a purge may soon pass, or has passed.
    pub(super) fn keep_ahead(&mut self, shared: &Shared) -> Result<(), Failure> {
        let replica = &shared.replica;
        let state = replica.standing.state();
        let is_purge_near = replica.tombstone_age() > shared.config.purge_after / 2;
        let progress = Self { watermark: state.ledger.watermark, is_purge_near };
        if *self == progress || !state.is_voting() {
            return Ok(());
        }
        *self = progress;

        let needed = if is_purge_near { replica.purged_before()? } else { state.ledger.watermark };
        let peers = replica.standing.peers().into_iter();
        for voter in peers.filter_map(|peer| state.roster().replica_id(peer)) {
            let compared_at = replica.standing.compared_at().get(&voter).copied();
            if compared_at.unwrap_or_default() < needed {
                shared.spread.request_exchange(voter.id);
            }
        }
        Ok(())
    }
}

/// Requests the exchanges that a purge up to `horizon` still needs, and returns whether they have
/// ended in time for the coordinator's call.
pub(super) async fn reach(shared: &Shared, horizon: Timestamp) -> Result<bool, Failure> {
    let replica = &shared.replica;
    for voter in replica.standing.replicas(|replicas| uncompared(shared, replicas, horizon))? {
        shared.spread.request_exchange(voter);
    }

    let until = replica.node()?.now().mono + shared.config.timeout / 2;
    let reached = shared
        .wait_for(until, |replicas| uncompared(shared, replicas, horizon).is_empty().then_some(()));
    Ok(reached.await?.is_some())
}

/// Returns the live voters with which no complete exchange has begun since `horizon`. One that has
/// refused an exchange since is left out, because only a purge may be able to end its refusals.
fn uncompared(shared: &Shared, replicas: &ReplicaSet<'_>, horizon: Timestamp) -> Vec<NodeId> {
    let mut uncompared = Vec::new();
    for voter in replicas.voting_peers().filter_map(|peer| replicas.roster().replica_id(peer.id)) {
        let compared_at = shared.replica.standing.compared_at().get(&voter).copied();
        let refused_at = lock(&shared.setbacks).refused_at(voter.id);
        if compared_at.max(refused_at).unwrap_or_default() < horizon {
            uncompared.push(voter.id);
        }
    }
    uncompared
}
