//! [`Readiness`]: tracks the voters with which a replica has synchronized, to decide when it may
//! vote and when it is ready (PROTOCOL.md §6.3.10, §6.4.7, §6.8.3, §6.8.5).

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use chinwag::{Bytes, NodeId};

use super::discovery::StoreDiscovery;
use super::evidence::{Evidence, Tick};
use crate::model::lock;
use crate::replica::{Failure, Replica};
use crate::roster::RosterId;
use crate::roster::replica_set::ReplicaSet;
use crate::roster::state::SavedState;

pub(crate) struct Readiness {
    replica: Arc<Replica>,
    discovery: Arc<StoreDiscovery>,
    evidence: Mutex<Evidence>,
    /// The roster under which the replica has dropped its zombies, and the generation of the purges
    /// that it had missed.
    zombies_dropped: Mutex<Option<(RosterId, u64)>>,
    /// Whether the replica is known to have copied the store.
    has_copied: AtomicBool,
}

impl Readiness {
    pub(crate) fn new(replica: Arc<Replica>, discovery: Arc<StoreDiscovery>) -> Self {
        Self {
            replica,
            discovery,
            evidence: Mutex::default(),
            zombies_dropped: Mutex::default(),
            has_copied: AtomicBool::new(false),
        }
    }

    /// Locks the record of comparisons. No other lock is taken while this one is held.
    pub(crate) fn evidence(&self) -> MutexGuard<'_, Evidence> {
        lock(&self.evidence)
    }

    /// Records that the replica has dropped its outdated documents under `roster`. Earlier
    /// exchanges no longer count, because documents that they brought may have been dropped too.
    pub(crate) fn note_zombies_dropped(&self, roster: RosterId, generation: u64) {
        self.evidence().discard_comparisons();
        *lock(&self.zombies_dropped) = Some((roster, generation));
    }

    /// Records that the replica has copied the documents of a voter.
    pub(crate) fn note_copied(&self) {
        self.has_copied.store(true, Ordering::Release);
    }

    /// Returns whether the replica has its first copy of the store, or is known to be the only
    /// replica. Until then, a key that it lacks may well exist.
    pub(crate) fn has_first_copy(&self) -> bool {
        if self.has_copied.load(Ordering::Acquire) {
            return true;
        }

        let standing = &self.replica.standing;
        if standing.state().has_ever_voted() {
            self.note_copied();
            return true;
        }

        // This answer is not kept, because a replica that is alone may yet find a store.
        self.check();
        standing.is_ready() && standing.is_alone()
    }

    /// Returns the voters with which a full exchange has completed under the roster of `state`.
    pub(crate) fn compared(&self, state: &SavedState) -> BTreeSet<NodeId> {
        self.evidence().compared(state.roster().id(), Tick::default())
    }

    /// Returns whether the replica is in the roster but still joining, and has yet to drop the
    /// documents that were purged in its absence.
    pub(crate) fn must_drop_zombies(&self, state: &SavedState) -> bool {
        if !state.join.is_joining || !state.is_in_roster() {
            return false;
        }
        let Some((roster, generation)) = *lock(&self.zombies_dropped) else { return true };
        let generation = generation.max(state.ledger.generation);
        roster != state.roster().id() || generation < state.ledger.own.generation
    }

    /// Returns the live voters with which the replica still needs an exchange in order to join, to
    /// become ready, or to accept a proposed roster.
    pub(crate) fn wanted(&self) -> Vec<NodeId> {
        let wanted = self.replica.standing.replicas(|replicas| {
            let state = replicas.state;
            let roster = replicas.roster().id();

            // Once a change is requested, a voter counts only the comparisons that began later.
            let asked =
                if state.is_voting() { self.evidence().latest_request(roster) } else { None };
            let mut compared = self.evidence().compared(roster, asked.unwrap_or_default());
            if self.must_drop_zombies(state) {
                compared.clear();
            }

            let lacks = !state.is_voting()
                || !self.replica.standing.is_ready()
                || (asked.is_some() && !replicas.may_accept(&compared, &BTreeSet::new()));
            if !lacks {
                return Vec::new();
            }

            replicas.other_voters().filter(|id| !compared.contains(id)).collect()
        });
        wanted.unwrap_or_default()
    }

    /// Returns whether the comparisons so far would let the replica vote, if those with the voters
    /// `lacking` cannot be repeated.
    pub(crate) fn could_vote_without(&self, lacking: &BTreeSet<NodeId>) -> Result<bool, Failure> {
        let standing = &self.replica.standing;
        standing.replicas(|replicas| replicas.may_vote(&(&self.compared(replicas.state) - lacking)))
    }

    /// Returns the voters for which a replica that is not ready waits. If it has compared with all,
    /// it waits for their ballot.
    pub(crate) fn awaited(&self, sick: &BTreeSet<NodeId>) -> Result<BTreeSet<NodeId>, Failure> {
        self.replica.standing.replicas(|replicas| {
            let voters = replicas.roster().ids();
            let others = BTreeSet::from_iter(voters.filter(|id| *id != replicas.state.me));
            let healthy = &replicas.voting() - sick;
            let finished = &self.compared(replicas.state) & &healthy;
            let lacking = &others - &finished;
            if lacking.is_empty() { others } else { lacking }
        })
    }

    /// Marks the replica as ready if it has synchronized with a majority of the voters, or is known
    /// to be the only replica. Writes nothing to the storage.
    pub(crate) fn check(&self) {
        if self.replica.standing.is_ready() {
            return;
        }

        let is_settled = self.discovery.is_settled().unwrap_or_default();
        let is_ready = |replicas: &ReplicaSet<'_>| {
            let has_caught_up = replicas.has_caught_up(&self.compared(replicas.state))
                && !replicas.may_be_old_copy();
            has_caught_up || (is_settled && replicas.is_alone())
        };
        if self.replica.standing.replicas(is_ready).unwrap_or_default() {
            self.replica.set_ready();
        }
    }

    /// Ends the joining phase if the replica is in the roster, has dropped its outdated documents
    /// and has caught up. Then marks the replica as ready if it qualifies.
    pub(crate) async fn advance(&self, sick: &BTreeSet<NodeId>) -> Result<(), Failure> {
        let mut vetting = Bytes::new();
        // Zombie removal can still void the mark.
        let are_zombies_dropped = !self.must_drop_zombies(&self.replica.standing.state());
        if self.replica.standing.is_joining() && are_zombies_dropped && !sick.is_empty() {
            vetting = self.replica.standing.load_vetting().await?;
        }

        if self.may_vote(&self.replica.standing.state(), sick, &vetting) {
            // The first session begins last, so that a replica which dies earlier holds back no
            // purge.
            self.replica.become_participant().await?;
            let finished = self.replica.amend(|state| {
                // The state may have changed during the waits, so it is checked again.
                if self.may_vote(state, sick, &vetting) && self.is_record_spread(state) {
                    state.finish_joining();
                }
            });
            finished.await?;
        }

        self.check();
        Ok(())
    }

    /// Returns whether the replica is joining in `state`, and has done all that it needs to vote.
    /// The mark `vetting` may allow it to skip the `sick` voters.
    fn may_vote(&self, state: &SavedState, sick: &BTreeSet<NodeId>, vetting: &[u8]) -> bool {
        if !state.join.is_joining || !state.is_in_roster() || self.must_drop_zombies(state) {
            return false;
        }

        let Ok(node) = self.replica.node() else { return false };
        self.replica.standing.replicas_in(&node, state, |replicas| {
            let compared = self.compared(state);
            let may_skip = replicas.may_vote_beside(&compared, sick) && replicas.is_vetted(vetting);
            !compared.is_empty()
                && (replicas.may_vote(&compared) || may_skip)
                && !replicas.lacks_forgotten_writes(&compared)
        })
    }

    fn is_record_spread(&self, state: &SavedState) -> bool {
        let Ok(node) = self.replica.node() else { return false };
        self.replica.standing.replicas_in(&node, state, |replicas| replicas.is_record_spread())
    }
}
