//! A *pull*: the exchange of `Store::catch_up`, for which a user waits (PROTOCOL.md §6.11.1).
//!
//! Suppose that B writes to 40 keyspaces, and A is 80 ms away. Each keyspace then differs by the
//! few writes that are on their way, and costs several round trips. One after the other, they would
//! take seconds. So a pull compares them together, and fetches their small differences together.
//!
//! But A may also lack gigabytes, and 40 full replies at once would overload the link and both
//! disks. So the invariant is that only one large fetch runs at a time, as in any exchange. Only B
//! knows the sizes. It therefore declines a request for a few documents if they are too large.
//!
//! A pull sends no documents. So it is no evidence for roster changes or purges, and is never
//! resumed.

use chinwag::{Code, NodeId, Status};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;

use super::{Exchange, Opening, Surplus};
use crate::model::range::Range;
use crate::replica::{Failure, Replica};
use crate::roster::RosterId;
use crate::roster::summary::Phase;
use crate::sync::shared::Shared;

/// The most keyspaces that a pull compares at once. All their replies are smaller than one batch.
const KEYSPACES_AT_ONCE_MAX: usize = 64;

/// A keyspace's name, and its root hash at the peer.
type Root<'a> = (&'a str, u64);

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

        let differing = differing_roots(replica, &opening).await?;
        let mut exchange = Self::new(shared, &opening, true, Surplus::Kept)?;
        exchange.transfer.share_among(differing.len().min(KEYSPACES_AT_ONCE_MAX));
        exchange.keyspaces_together(differing).await?;

        if is_ready_under_roster() { Ok(()) } else { Err(voters_changed()) }
    }

    /// Compares the keyspaces of `roots`, up to `KEYSPACES_AT_ONCE_MAX` at a time.
    async fn keyspaces_together(&self, roots: Vec<Root<'_>>) -> Result<(), Status> {
        let mut waiting = roots.into_iter();
        let mut running = FuturesUnordered::new();
        loop {
            for (name, theirs) in waiting.by_ref().take(KEYSPACES_AT_ONCE_MAX - running.len()) {
                running.push(self.whole_keyspace(name, theirs));
            }

            let Some(compared) = running.next().await else { return Ok(()) };
            compared?;
        }
    }

    async fn whole_keyspace(&self, name: &str, theirs: u64) -> Result<(), Status> {
        let mut last = u64::MAX;
        self.keyspace(name, theirs, &mut last).await
    }
}

/// Returns the peer's roots that differ from the local ones.
async fn differing_roots<'a>(
    replica: &Replica,
    opening: &'a Opening,
) -> Result<Vec<Root<'a>>, Failure> {
    let mut differing = Vec::new();
    for (name, &theirs) in &opening.roots {
        replica.documents.rebuild_if_doubtful(name).await?;
        if replica.documents.index(name, |index| index.sum(Range::ALL).sum) != theirs {
            differing.push((name.as_str(), theirs));
        }
    }
    Ok(differing)
}
