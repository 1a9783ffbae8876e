//! [`Horizons`]: requests the exchanges that let each voter's horizon follow the floor (PROTOCOL.md
//! §6.5.9).
//!
//! An old copy keeps the purged keys beyond its horizon, which ends at the latest exchange. In a
//! small store with the default settings, the regular exchanges are always recent enough.

use chinwag::Timestamp;

use super::shared::Shared;
use crate::replica::Failure;

/// The progress of purges at the last look. Exchanges are requested only when it changes, so that a
/// peer whose exchanges do not count is not asked again and again.
#[derive(Default, PartialEq, Eq)]
pub(super) struct Horizons {
    floor: Timestamp,
    /// Whether a tombstone has reached half of `purge_after`.
    is_purge_near: bool,
}

impl Horizons {
    /// Requests an exchange with each voter whose latest one a purge may soon pass, or has passed.
    pub(super) fn keep_ahead(&mut self, shared: &Shared) -> Result<(), Failure> {
        let replica = &shared.replica;
        let state = replica.standing.state();
        let is_purge_near = replica.tombstone_age() > shared.config.purge_after / 2;
        let progress = Self { floor: state.ledger.floor, is_purge_near };
        if *self == progress || !state.is_voting() {
            return Ok(());
        }
        *self = progress;

        let needed = if is_purge_near { replica.purged_before()? } else { state.ledger.floor };
        let peers = replica.standing.peers().into_iter();
        for voter in peers.filter_map(|peer| state.roster().keeper_id(peer)) {
            let compared_at = replica.standing.compared_at().get(&voter).copied();
            if compared_at.unwrap_or_default() < needed {
                shared.spread.request_exchange(voter.id);
            }
        }
        Ok(())
    }
}
