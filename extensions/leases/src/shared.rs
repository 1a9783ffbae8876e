//! [`Shared`]: what all leases of one node have in common.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use chinwag::protocol::id::{fnv1a, fnv1a_from};
use chinwag::protocol::time::nanos;
use chinwag::{Counter, Gauge, MetricError, Node, NodeId, NodeRuntime, WeakNode};

use crate::error::LeasesError;
use crate::limits::NAMES_MAX;
use crate::machine::Term;
use crate::set::Set;

/// The key of the metadata entry that lists the marks of the names that a node competes for.
pub(crate) const ANNOUNCEMENT: &str = "chinwag.leases";

/// The target of log lines.
pub(crate) const LOG: &str = "chinwag::leases";

pub(crate) type Sets = BTreeMap<String, Arc<Set>>;

/// Locks nest in this order: `sets`, the state of a set, `held`.
pub(crate) struct Shared {
    pub(crate) node: WeakNode,
    pub(crate) runtime: NodeRuntime,
    /// In the order of their ids.
    pub(crate) voters: Vec<NodeId>,
    pub(crate) term: Term,
    /// A hash of the voters and the term, which every request carries.
    pub(crate) settings: u64,
    pub(crate) sets: Mutex<Sets>,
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
            won: node.counter("chinwag_leases_won_total", "Leases that began on this node.")?,
            lost: node
                .counter("chinwag_leases_lost_total", "Leases that lapsed or were overdue.")?,
            handed_over: node.counter("chinwag_leases_handed_over_total", "States handed over.")?,
            hand_overs_failed: node
                .counter("chinwag_leases_hand_overs_failed_total", "States not handed over.")?,
            held: node.gauge("chinwag_leases_held", "Leases that this node holds.")?.into(),
        })
    }
}

/// Publishes the marks of the sets that compete, and that of `joining`. A stalled set keeps its
/// room in the metadata, with a mark that matches no name.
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

/// No user code runs under these locks, and a lease must be released also during a panic.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
