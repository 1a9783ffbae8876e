//! [`ReadinessTracker`]: tracks the voters with which a replica has compared itself, to decide when
//! it may vote and when it is ready (PROTOCOL.md §6.3.10, §6.4.7, §6.8.3, §6.8.5).
//!
//! Suppose that A is the only voter, and holds the key `k`. B and C start empty, and are added to
//! the roster. If they voted at once, they would form a majority that lacks `k`. A replica that was
//! forgotten has the opposite fault: it may hold *zombies*, documents whose keys were deleted and
//! purged without it.
//!
//! The invariant is that a joining replica votes only after it has dropped its zombies and then
//! caught up, and that a voter is *ready* only once it has every `Quorum` write from before its
//! start.
//!
//! A *comparison* is a complete anti-entropy exchange with a voter, and counts only in this run and
//! under the present roster. A joining replica votes when all of these hold:
//!
//! - It is in the roster, and has dropped its zombies under that roster.
//! - It has since compared itself with at least one voter, and with enough of its data centre
//!   (`ReplicaSet::may_vote`). It may skip *sick* voters, whose exchanges keep failing, if it is
//!   *vetted*: each local majority with it is known to hold their writes anyway.
//! - Enough voters hold its record as a purge participant, so that no purge overlooks it.
//!
//! A voter is ready when it forms a majority with the voters that it has compared itself with. A
//! replica that is known to be the only one is ready without that.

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

pub(crate) struct ReadinessTracker {
    replica: Arc<Replica>,
    discovery: Arc<StoreDiscovery>,
    evidence: Mutex<Evidence>,
    /// The roster under which the replica has dropped its zombies, and the generation of the purges
    /// that it had missed.
    zombies_dropped: Mutex<Option<(RosterId, u64)>>,
    /// Whether the replica is known to have copied the store.
    has_copied: AtomicBool,
}

impl ReadinessTracker {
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

    /// Records that the replica has dropped its zombies under `roster`. Earlier exchanges no longer
    /// count, because documents that they brought may have been dropped too.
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
        // A storage has copied the store before its first vote, or has founded it.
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
        // A voter drops nothing. A replica outside the roster waits for its addition, because
        // further purges may pass it by until then.
        if !state.join.is_joining || !state.is_in_roster() {
            return false;
        }
        let Some((roster, generation)) = *lock(&self.zombies_dropped) else { return true };
        let generation = generation.max(state.ledger.generation);
        // The removal is repeated under a new roster, and if the voters report a further missed
        // purge.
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
            // Zombie removal needs an exchange, and will void the earlier ones.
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

    /// Returns the voters for which a replica that is not ready waits: those that are absent,
    /// joining or `sick`, or that it has not compared itself with. If there is none, it waits for a
    /// ballot of all.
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

    /// Marks the replica as ready if it forms a majority with the voters that it has compared
    /// itself with, or is known to be the only replica. Writes nothing to the storage.
    pub(crate) fn check(&self) {
        if self.replica.standing.is_ready() {
            return;
        }

        let is_settled = self.discovery.is_settled().unwrap_or_default();
        let is_ready = |replicas: &ReplicaSet<'_>| {
            // A storage that may be restored from before a purge could serve deleted keys, so it
            // waits until the other voters have settled that (PROTOCOL.md §6.5.9).
            let has_caught_up = replicas.has_caught_up(&self.compared(replicas.state))
                && !replicas.may_be_old_copy();
            has_caught_up || (is_settled && replicas.is_alone())
        };
        if self.replica.standing.replicas(is_ready).unwrap_or_default() {
            self.replica.set_ready();
        }
    }

    /// Ends the joining phase if the replica is in the roster, has dropped its zombies and has
    /// caught up. Then marks the replica as ready if it qualifies.
    pub(crate) async fn advance(&self, sick: &BTreeSet<NodeId>) -> Result<(), Failure> {
        let mut vetting = Bytes::new();
        // The saved proof of being vetted is needed only to skip a sick voter. It is read after
        // zombie removal, which can erase it.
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
            // One comparison is needed even if the data centre has no other live voter. A restored
            // storage needs more, because it has lost writes that it had acknowledged.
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
