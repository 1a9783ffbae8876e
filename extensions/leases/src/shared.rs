//! [`Shared`]: the settings, the voter, the metrics and the open names of one node.

use std::collections::{BTreeMap, BTreeSet};
use std::iter;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use chinwag::client::CallOptions;
use chinwag::cluster::WeakNode;
use chinwag::error::MetricError;
use chinwag::monitoring::{Counter, Gauge};
use chinwag::protocol::id::{fnv1a, fnv1a_from};
use chinwag::protocol::time::nanos;
use chinwag::{Client, Code, Member, Node, NodeId, NodeRuntime, Service, Status};
use tokio::sync::{Notify, Semaphore};

use crate::error::LeasesError;
use crate::keep::UnsavedAge;
use crate::limits::OFFERS_LEN_MAX;
use crate::machine::{Quorum, Term, Voter, VoterList};
use crate::marks::{self, Participation};
use crate::service::{Settings, Voting};
use crate::set::Set;

/// The target of log lines.
pub(crate) const LOG: &str = "chinwag::leases";

pub(crate) type Sets = BTreeMap<String, Arc<Set>>;

/// The settings, the voter, the metrics and the open names that all leases of one node share.
///
/// Locks are taken in this order: `sets`, the state of a set, `voter`, `quorum`, any other.
pub(crate) struct Shared {
    pub(crate) node: WeakNode,
    pub(crate) runtime: NodeRuntime,
    /// The voters that this node's settings name.
    pub(crate) voters: VoterList,
    pub(crate) term: Term,
    /// A hash of the voters and the term.
    pub(crate) settings: u64,
    pub(crate) sets: Mutex<Sets>,
    /// Every node has a voter, because another node's list may name it. It starts once a majority
    /// of `voters` is in `reached` (rule 13).
    pub(crate) voter: Mutex<Option<Voter>>,
    pub(crate) reached: Mutex<BTreeSet<NodeId>>,
    pub(crate) quorum: Mutex<Quorum>,
    /// The voters that granted new leases when they were last asked.
    pub(crate) granting: Mutex<BTreeSet<NodeId>>,
    lanes: Mutex<BTreeMap<NodeId, Arc<Semaphore>>>,
    /// Makes the node's readiness be checked again, after a change in one of the sets.
    pub(crate) recheck: Notify,
    /// Whether the node leaves, and its handlers and work guards have ended.
    pub(crate) is_drained: AtomicBool,
    pub(crate) won: Counter,
    pub(crate) lost: Counter,
    pub(crate) handed_over: Counter,
    pub(crate) hand_overs_failed: Counter,
    pub(crate) held: Mutex<Gauge>,
    pub(crate) saves_failed: Counter,
    pub(crate) unsaved_age: UnsavedAge,
}

impl Shared {
    pub(crate) fn new(node: &Node, voters: VoterList, term: Term) -> Result<Self, MetricError> {
        let runtime = node.runtime();
        Ok(Self {
            node: node.downgrade(),
            settings: settings_hash(&voters, term),
            sets: Mutex::default(),
            voter: Mutex::default(),
            reached: Mutex::default(),
            quorum: Quorum::new(term, voters.clone()).into(),
            granting: Mutex::default(),
            runtime,
            voters,
            term,
            lanes: Mutex::default(),
            recheck: Notify::new(),
            is_drained: false.into(),
            won: node.counter("chinwag_leases_won_total", "Leases that began on this node.")?,
            lost: node
                .counter("chinwag_leases_lost_total", "Leases that lapsed or were overdue.")?,
            handed_over: node.counter("chinwag_leases_handed_over_total", "States handed over.")?,
            hand_overs_failed: node
                .counter("chinwag_leases_hand_overs_failed_total", "States not handed over.")?,
            held: node.gauge("chinwag_leases_held", "Leases that this node holds.")?.into(),
            saves_failed: node
                .counter("chinwag_leases_saves_failed_total", "Checkpoints that were not saved.")?,
            unsaved_age: UnsavedAge::new(node)?,
        })
    }

    /// Returns whether the node leaves in good order, and so waits for hand-overs.
    pub(crate) fn is_leaving(&self) -> bool {
        self.node.upgrade().is_some_and(|node| node.is_leaving() && !node.is_evicted())
    }

    /// Returns a client for `peer`, or an error if this node has ended.
    pub(crate) fn client<S: Service>(&self, peer: NodeId) -> Result<Client<S>, Status> {
        self.node.upgrade().map(|node| node.client(peer)).ok_or_else(ended)
    }

    /// Returns a client whose calls wait behind no others, and time out after `windows` windows.
    pub(crate) fn urgent(&self, peer: NodeId, windows: u32) -> Result<Client<Voting>, Status> {
        let options = CallOptions::new().timeout(self.term.window() * windows).urgent();
        Ok(self.client(peer)?.with_options(options))
    }

    /// Returns the queue of offers to `heir`, with a permit for each byte that may be under way.
    /// Without it, the states of many slots would share the link, and all arrive late.
    pub(crate) fn lane(&self, heir: NodeId) -> Arc<Semaphore> {
        let mut lanes = lock(&self.lanes);
        lanes.retain(|_, lane| Arc::strong_count(lane) > 1 && !lane.is_closed());
        lanes.entry(heir).or_insert_with(|| Semaphore::new(OFFERS_LEN_MAX as usize).into()).clone()
    }

    /// Returns the live member `id`, if there is one.
    pub(crate) fn member(&self, id: NodeId) -> Option<Member> {
        self.node.upgrade()?.members().get(id).cloned()
    }

    pub(crate) fn settings_in_force(&self) -> Settings {
        let quorum = lock(&self.quorum);
        let others = quorum.lists().iter().filter(|list| **list != self.voters);
        Settings {
            term_nanos: nanos(self.term.0),
            lists: iter::once(&self.voters).chain(others).cloned().collect(),
            is_stable: quorum.is_stable(self.runtime.now().mono),
        }
    }

    /// Writes this node's role for each name in `sets` to its metadata. `planned` is a role that
    /// the node is about to take.
    pub(crate) fn announce(
        &self,
        node: &Node,
        sets: &Sets,
        planned: Option<(&Set, Participation)>,
    ) -> Result<(), LeasesError> {
        let mut names = Vec::new();
        for set in sets.values() {
            let is_planned = planned.is_some_and(|(changed, _)| changed.name == set.name);
            if is_planned {
                continue;
            }

            let Some(role) = set.state().role() else { continue };
            names.push((&set.marks, role));
        }
        if let Some((set, role)) = planned {
            names.push((&set.marks, role));
        }

        marks::announce(node, self.settings, &names)
    }
}

/// Returns the hash by which a node announces its `voters` and its `term`.
pub(crate) fn settings_hash(voters: &VoterList, term: Term) -> u64 {
    let add = |hash, id: &NodeId| fnv1a_from(hash, &id.get().to_le_bytes());
    let term_hash = fnv1a(&nanos(term.0).to_le_bytes());
    voters.0.iter().fold(term_hash, add)
}

/// Returns the error of a call that was not made because this node has ended.
pub(crate) fn ended() -> Status {
    Status::never_ran(Code::Unavailable, "the node has ended")
}

/// Locks `mutex`, ignoring poisoning: no user code runs under these locks, and a lease must be
/// released even during a panic.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
