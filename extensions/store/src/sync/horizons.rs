//! [`Horizons`]: requests the exchanges that let each voter's horizon follow the GC watermark
//! (PROTOCOL.md §6.5.9).
//!
//! An *old copy* is a storage that was restored from before a purge. It must drop the documents
//! that its peers have deleted and purged, but keep the writes that never reached them. So each
//! peer saves a *horizon* for each voter: the watermark, or the start of its latest complete
//! exchange with that voter if that is earlier. An old copy drops only documents up to that
//! horizon.
//!
//! Suppose that A last compared itself with C at noon. The key `k` is written at one o'clock, and
//! C's volume gets a snapshot. Then `k` is deleted and purged, and C is restored. A's horizon for C
//! is still noon, so C keeps `k`, and the deleted key returns.
//!
//! The invariant is that a voter confirms a purge only if it has compared itself with each other
//! live voter since the stamps of the tombstones. The exception is a *sick* voter, whose exchanges
//! keep failing, if it has answered since then.
//!
//! `reach` enforces this for each confirmation. `Horizons::keep_ahead` requests the exchanges
//! early, so that a confirmation rarely waits. In a small store with the default settings, the
//! periodic exchanges are always recent enough.

use chinwag::{NodeId, Timestamp};

use super::shared::Shared;
use crate::model::lock;
use crate::replica::Failure;
use crate::roster::replica_set::ReplicaSet;

/// The progress of purges at the previous check. Exchanges are requested only when it changes, so
/// that a peer whose exchanges do not count is not asked again and again.
#[derive(Default, PartialEq, Eq)]
pub(super) struct Horizons {
    watermark: Timestamp,
    /// Whether a tombstone has reached half of `purge_after`.
    is_purge_near: bool,
}

impl Horizons {
    /// Requests an exchange with each live voter whose latest one began before the watermark, or
    /// before the stamps that a purge may soon reach.
    pub(super) fn keep_ahead(&mut self, shared: &Shared) -> Result<(), Failure> {
        let replica = &shared.replica;
        let state = replica.standing.state();
        let is_purge_near = replica.tombstone_age() > shared.config.purge_after / 2;
        let progress = Self { watermark: state.ledger.watermark, is_purge_near };
        // The exchanges for this progress are already requested, or the replica confirms no purge.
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

/// Requests the exchanges that a purge of stamps up to `purge_stamp` still needs, and returns
/// whether they have ended. It waits only half of `timeout`, so that the coordinator's call gets an
/// answer.
pub(super) async fn reach(shared: &Shared, purge_stamp: Timestamp) -> Result<bool, Failure> {
    let replica = &shared.replica;
    for voter in replica.standing.replicas(|replicas| uncompared(shared, replicas, purge_stamp))? {
        shared.spread.request_exchange(voter);
    }

    let until = replica.node()?.now().mono + shared.config.timeout / 2;
    let reached = shared.wait_for(until, |replicas| {
        uncompared(shared, replicas, purge_stamp).is_empty().then_some(())
    });
    Ok(reached.await?.is_some())
}

/// Returns the live voters with which no complete exchange has begun since `purge_stamp`. A sick
/// voter is left out if it has answered since, and that exchange has failed too, but not by a
/// timeout. Only a purge may be able to end such failures, so it must not wait for them.
fn uncompared(shared: &Shared, replicas: &ReplicaSet<'_>, purge_stamp: Timestamp) -> Vec<NodeId> {
    let mut uncompared = Vec::new();
    for voter in replicas.voting_peers().filter_map(|peer| replicas.roster().replica_id(peer.id)) {
        let compared_at = shared.replica.standing.compared_at().get(&voter).copied();
        let refused_at = lock(&shared.setbacks).refused_at(voter.id);
        if compared_at.max(refused_at).unwrap_or_default() < purge_stamp {
            uncompared.push(voter.id);
        }
    }
    uncompared
}
