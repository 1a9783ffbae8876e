//! [`Opening`]: the first round trip of an exchange, in which two replicas learn each other's state
//! and root hashes (PROTOCOL.md §6.4.4).

use std::collections::BTreeMap;
use std::sync::Arc;

use chinwag::{NodeId, Status, Timestamp};

use crate::model::limits::KEYSPACES_HELD_MAX;
use crate::replica::wire::{self, ArchivedRootsReply, Invalid};
use crate::roster::ledger::PeerLedger;
use crate::roster::state::SavedState;
use crate::roster::summary::ReplicaSummary;
use crate::sync::evidence::Tick;
use crate::sync::peers;
use crate::sync::service::StoreService;
use crate::sync::shared::Shared;

/// A peer's answer to `Roots`.
pub(super) struct Opening {
    pub(super) peer: NodeId,
    /// The moment before the request. The root hashes cover all of the peer's earlier writes.
    pub(super) begun: Tick,
    /// The wall time of `begun`.
    pub(super) began_at: Timestamp,
    pub(super) summary: ReplicaSummary,
    pub(super) theirs: Arc<PeerLedger>,
    /// The root hash of each of the peer's keyspaces.
    pub(super) roots: BTreeMap<String, u64>,
}

impl Opening {
    pub(super) async fn with(shared: &Shared, peer: NodeId) -> Result<Self, Status> {
        let begun = shared.readiness.evidence().tick();
        let replica = &shared.replica;
        let began_at = Timestamp::at(replica.node()?.now().wall);
        let timeout = shared.config.timeout;
        let client = replica.node()?.client::<StoreService>(peer).timeout(timeout);

        let (mut reply, mut theirs, mut summary) = peers::ask_roots(replica, &client).await?;
        if !replica.standing.state().agrees(&summary) {
            // The two replicas differ in roster or participants, and a greeting reconciles them.
            let until = replica.node()?.now().mono + timeout;
            peers::greet(replica, peer, until).await?;
            (reply, theirs, summary) = peers::ask_roots(replica, &client).await?;
        }

        let roots = replica.checked(roots_of(&reply.body))?;
        Ok(Self { peer, begun, began_at, summary, theirs, roots })
    }

    /// Returns whether the peer's documents count for a quorum: it votes under the roster in
    /// `state`, and knows of no purge that it has missed.
    pub(super) fn is_with_voter(&self, state: &SavedState) -> bool {
        self.summary.counts_in(state.roster(), self.peer) && self.theirs.has_latest_generation
    }
}

/// Validates a `Roots` reply, and returns the peer's root hash for each keyspace.
fn roots_of(reply: &ArchivedRootsReply) -> Result<BTreeMap<String, u64>, Invalid> {
    if reply.roots.len() > KEYSPACES_HELD_MAX {
        return Err(Invalid("the number of its keyspaces"));
    }
    let roots = reply.roots.iter();
    roots.map(|root| Ok((wire::keyspace(&root.0)?.to_owned(), root.1.to_native()))).collect()
}
