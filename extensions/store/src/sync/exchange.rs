//! An anti-entropy exchange: compares the local replica with one peer, and transfers only the
//! differences (PROTOCOL.md §6.4).
//!
//! Suppose that A and B store the key `k` while C is down. Only an exchange is sure to bring `k` to
//! C. But copying every difference is wrong too. Suppose that C holds `k` and is forgotten, and A
//! and B then delete `k` and purge the tombstone. If C returns after all, its document is a
//! *zombie*: sending it would undo the delete.
//!
//! The module keeps two invariants. An exchange counts as a *comparison*, on which votes and
//! readiness rely, only if the local replica has had every document that a voter held at the
//! exchange's start. And a joining replica that may have missed a purge pushes no document up to
//! the peer's *GC watermark*, the stamp up to which tombstones may have been purged. Only its
//! *unsettled* writes are exempt: those that it took itself and has neither handed over nor given
//! up.
//!
//! An exchange begins with the roots of the Merkle trees, one for each keyspace. It then *walks*
//! the keyspaces: it descends where the hash sums differ, and fetches the peer's newer documents.
//! The local documents that the peer lacks are the *surplus*, and `Surplus::choose` decides whether
//! to send them. An interrupted walk is resumed by the next exchange, which then counts from the
//! first one's start. The module `walk` has the order of the work, `differences` the comparison,
//! and `pull` the quicker exchange of `Store::catch_up`.
//!
//! A joining replica that is in the roster first makes an extra walk with a voter, in which it
//! drops its surplus up to that voter's watermark (§6.5.6). It skips that walk if it is *intact*,
//! which means that every purge since it began to vote has waited for it. See `zombies`.

mod bootstrap;
mod differences;
mod opening;
mod pull;
mod transfer;
mod walk;
mod zombies;

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use chinwag::{Code, NodeId, Status, Timestamp};

use crate::model::lock;
use crate::replica::{Failure, Replica};
use crate::roster::ledger::PeerLedger;
use crate::roster::participants::ReplicaId;
use crate::roster::state::SavedState;
use crate::roster::summary::{Phase, ReplicaSummary};
use crate::roster::{RosterId, StorageId};
use crate::sync::evidence::Tick;
use crate::sync::shared::Shared;

use opening::Opening;
pub(crate) use transfer::is_unfinished;
use transfer::{EMPTIED, ExchangeClient};
pub(crate) use walk::Walk;

/// The goal of an exchange: to make both replicas equal, or only to send the local documents.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ExchangeGoal {
    Equalise,
    /// The local replica is about to depart. It only sends documents, and only to a voter.
    HandOver,
}

/// A running comparison of the local replica with one peer, which transfers the differences.
pub(crate) struct Exchange<'a> {
    shared: &'a Shared,
    replica: &'a Arc<Replica>,
    transfer: ExchangeClient<'a>,
    peer: NodeId,
    params: ExchangeParams,
    /// The start of the exchange, in the order of the replica's events.
    begun: Tick,
    /// The wall time of `begun`.
    began_at: Timestamp,
    /// The number of dropped documents that are newer than the replica's latest hand-over.
    lost: AtomicUsize,
}

/// The parameters of an exchange. An interrupted exchange is resumed only with equal parameters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ExchangeParams {
    /// The peer's epoch, which changes when the peer restarts. `None` if the peer is not a member.
    epoch: Option<u64>,
    /// The peer's phase, storage id and roster id at the start of the exchange. Its list of
    /// participants is left out: that changes whenever any replica starts, which voids no
    /// comparison.
    phase: Phase,
    storage: StorageId,
    roster: RosterId,
    fetches: bool,
    surplus: Surplus,
}

/// The action for local documents that the peer lacks, or holds in an older version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Surplus {
    /// Do not send the documents. A peer that is catching up fetches them itself from one replica.
    Kept,
    /// Send the documents stamped after this timestamp, and the unsettled writes.
    Sent(Timestamp),
    /// Drop the documents stamped at or before this timestamp, except tombstones and unsettled
    /// writes. The local replica is joining, and they may have been deleted and purged in its
    /// absence.
    Dropped(Timestamp),
}

impl Surplus {
    /// Chooses the action for an exchange of the local replica, whose state is `state`, with a peer
    /// that has this `summary` and `watermark`.
    fn choose(
        purpose: ExchangeGoal,
        state: &SavedState,
        summary: ReplicaSummary,
        watermark: Timestamp,
    ) -> Self {
        // The replica has lost its vote but has missed no purge, so its documents cannot revive a
        // deleted key.
        if state.is_intact() {
            return Self::Sent(Timestamp::default());
        }

        // A peer that is catching up fetches the documents itself. A hand-over cannot rely on that.
        if summary.phase != Phase::Ready && purpose != ExchangeGoal::HandOver {
            return Self::Kept;
        }

        // Documents up to the peer's watermark may have been deleted and purged without this
        // replica.
        if state.join.is_joining {
            return Self::Sent(watermark);
        }
        // Every purge waits for a voter, so it sends everything.
        Self::Sent(Timestamp::default())
    }
}

impl<'a> Exchange<'a> {
    /// Runs one exchange with `peer`: compares all keyspaces, and transfers the differences as
    /// `purpose` and the two replicas' phases allow. Returns the tick after which writes may have
    /// been missed. That tick is from before the call if an interrupted exchange was resumed.
    pub(crate) async fn run(
        shared: &'a Shared,
        peer: NodeId,
        purpose: ExchangeGoal,
    ) -> Result<Tick, Status> {
        let replica = &shared.replica;
        let opening = Opening::with(shared, peer).await?;
        let Opening { begun, summary, ref theirs, ref roots, .. } = opening;

        let is_handing_over = purpose == ExchangeGoal::HandOver;
        // A replica that is catching up uses one peer at a time, or each would send it everything.
        let is_behind = replica.standing.summary().phase != Phase::Ready && !is_handing_over;
        let _only_one = if is_behind { Some(shared.catching_up.lock().await) } else { None };

        let state = replica.standing.state();
        let is_voter = opening.is_with_voter(&state);
        // Only the copies on voters count for a hand-over.
        if is_handing_over && !summary.votes_in(state.roster(), peer) {
            return Err(Status::new(Code::AppError, EMPTIED));
        }
        if summary.is_joining()
            && replica.standing.replicas(|replicas| !replicas.voting().is_empty())?
        {
            // A joining peer fetches and sends documents in the exchanges that it starts itself
            // with a live voter.
            return Ok(begun);
        }

        let surplus = Surplus::choose(purpose, &state, summary, theirs.watermark);
        let mut exchange = Self::new(shared, &opening, !is_handing_over, surplus)?;

        // Only a voter's documents show which keys were deleted, so only a voter serves for this.
        if is_voter && is_behind && shared.readiness.must_drop_zombies(&state) {
            exchange.drop_zombies(&state, theirs, roots).await?;
        }
        let walked = exchange.keyspaces(roots).await;
        let Walk { begun, began_at, .. } =
            walked.inspect_err(|status| exchange.note_failure(status))?;

        // A hand-over fetches nothing, so it does not show that this replica has caught up.
        if is_voter && !is_handing_over {
            exchange.note_complete(&state, began_at);
            // The peer's ledger `theirs` describes its documents at the start of this exchange. A
            // resumed walk may have missed some of those.
            if begun == exchange.begun && state.join.is_joining {
                exchange.inherit_missed(&state, theirs).await?;
            }
            shared.readiness.evidence().note_compared(state.roster().id(), peer, begun);
            shared.readiness.note_copied();
            replica.standing.notify_change();
        }
        Ok(begun)
    }

    fn new(
        shared: &'a Shared,
        opening: &Opening,
        fetches: bool,
        surplus: Surplus,
    ) -> Result<Self, Failure> {
        let replica = &shared.replica;
        let Opening { peer, begun, began_at, summary, .. } = *opening;
        let epoch = replica.node()?.members().get(peer).map(|member| member.epoch.get());
        let ReplicaSummary { phase, storage, roster, .. } = summary;
        let params = ExchangeParams { epoch, phase, storage, roster, fetches, surplus };

        let transfer = ExchangeClient::new(replica, peer, summary)?;
        let lost = AtomicUsize::new(0);
        Ok(Self { shared, replica, transfer, peer, params, begun, began_at, lost })
    }

    /// Records that a sick peer, whose exchanges keep failing, has answered and failed once more.
    /// Purges then go on without this exchange (PROTOCOL.md §6.5.9).
    fn note_failure(&self, status: &Status) {
        // An exchange that only needs more time can still finish, so purges keep waiting for it.
        let is_slow = status.code == Code::DeadlineExceeded || is_unfinished(status);
        if !is_slow && self.shared.sick_peers().contains(&self.peer) {
            lock(&self.shared.setbacks).note_refusal(self.peer, self.began_at);
        }
    }

    /// Records that the replica has had every document which the peer held at the time `began_at`
    /// (PROTOCOL.md §6.5.9).
    fn note_complete(&self, before: &SavedState, began_at: Timestamp) {
        let standing = &self.replica.standing;
        let roster = before.roster();
        standing.compared_at().retain(|voter, _| roster.includes(voter.id, voter.storage));
        let peer = ReplicaId { id: self.peer, storage: self.params.storage };
        standing.compared_at().insert(peer, began_at);
    }

    /// Saves the peer's records of the purges that the absent voters have confirmed or missed,
    /// unless the roster has changed meanwhile. The local replica can then recognise a restored
    /// storage of theirs.
    async fn inherit_missed(
        &self,
        before: &SavedState,
        theirs: &PeerLedger,
    ) -> Result<(), Failure> {
        let standing = &self.replica.standing;
        let roster = before.roster();
        let inherited = self.replica.amend(|state| {
            if state.roster().id() == roster.id() {
                let _closed = standing.replicas(|replicas| replicas.inherit_missed(state, theirs));
            }
        });
        inherited.await
    }
}

#[cfg(test)]
mod tests;
