//! [`Shared`]: the settings, metrics and open names that all leases of one node share.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use chinwag::protocol::id::{fnv1a, fnv1a_from};
use chinwag::protocol::time::nanos;
use chinwag::{Counter, Gauge, MetricError, Node, NodeId, NodeRuntime, WeakNode};
use tokio::sync::Notify;

use crate::error::LeasesError;
use crate::lane::Lanes;
use crate::limits::NAMES_MAX;
use crate::machine::Term;
use crate::set::Set;

/// The metadata key under which a node lists the lease names that it competes for, as one hash of
/// eight hex digits per name.
pub(crate) const ANNOUNCEMENT: &str = "chinwag.leases";

/// The target of log lines.
pub(crate) const LOG: &str = "chinwag::leases";

pub(crate) type Sets = BTreeMap<String, Arc<Set>>;

/// The settings, metrics and open names that all leases of one node share.
///
/// Locks are taken in this order: `sets`, the state of a set, `held`.
pub(crate) struct Shared {
    pub(crate) node: WeakNode,
    pub(crate) runtime: NodeRuntime,
    /// The nodes that grant leases, sorted by id.
    pub(crate) voters: Vec<NodeId>,
    pub(crate) term: Term,
    /// A hash of the voters and the term. Every vote request carries it, so that a voter can refuse
    /// a node with other settings.
    pub(crate) settings: u64,
    pub(crate) sets: Mutex<Sets>,
    pub(crate) lanes: Lanes,
    /// Has the voters asked again for the readiness, after a change that the view does not show.
    pub(crate) recheck: Notify,
    pub(crate) won: Counter,
    pub(crate) lost: Counter,
    pub(crate) handed_over: Counter,
    pub(crate) hand_overs_failed: Counter,
    pub(crate) held: Mutex<Gauge>,
}

impl Shared {
    pub(crate) fn new(node: &Node, voters: Vec<NodeId>, term: Term) -> Result<Self, MetricError> {
        let add = |hash, id: &NodeId| fnv1a_from(hash, &id.get().to_le_bytes());
        Ok(Self {
            node: node.downgrade(),
            runtime: node.runtime(),
            settings: voters.iter().fold(fnv1a(&nanos(term.0).to_le_bytes()), add),
            voters,
            term,
            sets: Mutex::default(),
            lanes: Lanes::default(),
            recheck: Notify::new(),
            won: node.counter("chinwag_leases_won_total", "Leases that began on this node.")?,
            lost: node
                .counter("chinwag_leases_lost_total", "Leases that lapsed or were overdue.")?,
            handed_over: node.counter("chinwag_leases_handed_over_total", "States handed over.")?,
            hand_overs_failed: node
                .counter("chinwag_leases_hand_overs_failed_total", "States not handed over.")?,
            held: node.gauge("chinwag_leases_held", "Leases that this node holds.")?.into(),
        })
    }

    /// Returns whether the node leaves in good order, and so waits for hand-overs.
    pub(crate) fn is_leaving(&self) -> bool {
        self.node.upgrade().is_some_and(|node| node.is_leaving() && !node.is_evicted())
    }
}

/// Writes to the node's metadata a hash of each lease name in `sets` that this node competes for,
/// and of `joining`, for which it is about to compete. A name for which the node reaches no
/// majority of the voters gets a placeholder that matches no name and keeps its space reserved.
pub(crate) fn announce(node: &Node, sets: &Sets, joining: Option<&Set>) -> Result<(), LeasesError> {
    let marks = sets.values().filter_map(|set| {
        let state = set.state();
        state.is_competing.then_some(if state.is_candidate() { &*set.mark } else { "stalled." })
    });
    let marks: Vec<&str> = marks.chain(joining.map(|set| &*set.mark)).collect();
    match marks.len() {
        0 => Ok(node.remove_metadata_entry(ANNOUNCEMENT)?),
        1..=NAMES_MAX => Ok(node.pin_metadata_entry(ANNOUNCEMENT, &marks.concat())?),
        _ => Err(LeasesError::TooManyNames),
    }
}

/// Locks `mutex`, ignoring poisoning: no user code runs under these locks, and a lease must be
/// released even during a panic.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
