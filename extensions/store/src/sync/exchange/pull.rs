//! A *pull*: the exchange of `Store::catch_up`, for which a user waits (PROTOCOL.md §6.11.1).
//!
//! Under load, each busy keyspace differs from the peer's by the writes that are on their way. One
//! keyspace after the other would cost several round trips each, so a pull compares them together.
//! It only fetches. So it is no evidence for roster changes or purges, and is never resumed.

use chinwag::{Code, NodeId, Status};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;

use super::{Exchange, Opening, Surplus};
use crate::roster::RosterId;
use crate::roster::summary::Phase;
use crate::sync::shared::Shared;

/// The most keyspaces that a pull compares at once. They share the size of one reply, but each
/// reply has at least one value, so this also bounds the memory for large values.
const KEYSPACES_AT_ONCE_MAX: usize = 64;

impl<'a> Exchange<'a> {
    /// Gives the local replica every document that `peer` holds now. Fails unless both vote under
    /// `roster`.
    pub(crate) async fn pull(
        shared: &'a Shared,
        peer: NodeId,
        roster: RosterId,
    ) -> Result<(), Status> {
        let replica = &shared.replica;
        let opening = Opening::with(shared, peer).await?;

        let is_ready_under_roster = || {
            let summary = replica.standing.summary();
            summary.phase == Phase::Ready && summary.holds(roster)
        };
        let voters_changed = || Status::new(Code::AppError, "the voters have changed");
        if !is_ready_under_roster() || !opening.is_with_voter(&replica.standing.state()) {
            return Err(voters_changed());
        }

        let exchange = Self::new(shared, &opening, true, Surplus::Kept)?;
        exchange.keyspaces_together(&opening).await?;
        if is_ready_under_roster() { Ok(()) } else { Err(voters_changed()) }
    }

    /// Compares the peer's keyspaces, up to `KEYSPACES_AT_ONCE_MAX` at a time.
    async fn keyspaces_together(&self, opening: &Opening) -> Result<(), Status> {
        let mut waiting = opening.roots.iter();
        let mut running = FuturesUnordered::new();
        loop {
            for (name, theirs) in waiting.by_ref().take(KEYSPACES_AT_ONCE_MAX - running.len()) {
                running.push(self.whole_keyspace(name, *theirs));
            }
            self.transfer.share_among(running.len());

            let Some(compared) = running.next().await else { return Ok(()) };
            compared?;
        }
    }

    async fn whole_keyspace(&self, name: &str, theirs: u64) -> Result<(), Status> {
        let mut last = u64::MAX;
        self.keyspace(name, theirs, &mut last).await
    }
}
