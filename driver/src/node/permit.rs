//! [`Permit`]: whether a replica without data may found its store or Raft group.
//!
//! An empty disk is no proof of a new cluster. The volumes may not be mounted, or a firewall may
//! hide the nodes that have the data. So a part is founded only when somebody has said so.

use std::sync::atomic::{AtomicBool, Ordering};

use crate::base::observer;
use crate::node::extension::NodeExt;
use crate::node::handle::Node;

/// The state of a [`Permit`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Permission {
    /// The program allows founding, or the replica needs no permit.
    #[default]
    Allowed,
    /// An operator has permitted founding in this run.
    Granted,
    /// The replica waits for its data, or for an operator's permit.
    Awaited,
    /// The program forbids founding.
    Forbidden,
}

impl Permission {
    /// Returns whether the replica may found its part now.
    pub const fn is_given(self) -> bool {
        matches!(self, Self::Allowed | Self::Granted)
    }
}

/// One replica's permit to found its [`Part`](crate::extension::Part). It is never saved.
#[derive(Debug)]
pub struct Permit {
    cluster: String,
    part: String,
    /// The answer that no operator can change, if there is one.
    may_found: Option<bool>,
    is_granted: AtomicBool,
    /// Whether this is a simulation in which the part was never founded, as last seen.
    is_first_in_simulation: AtomicBool,
}

impl Permit {
    /// The end of the reason that a replica gives while its permit is awaited. The data comes
    /// first, because a hurried operator runs the first command that a message names.
    pub const ADVICE: &'static str = "if the cluster has had this data, mount or recover it, and \
                                      start the nodes that hold it; only if not, run \
                                      `chinwag init`";

    /// Creates the permit for the part `part` of `node`. `may_found` is the program's setting, and
    /// `is_single` says that the part is meant to have only this replica.
    ///
    /// Without a setting, two replicas need no permit: one on loopback, and a single one whose node
    /// has no seeds.
    pub fn new(node: &Node, part: String, may_found: Option<bool>, is_single: bool) -> Self {
        let is_alone = is_single && node.seeds().is_empty();
        let needs_none = node.is_on_loopback() || is_alone;
        let default = if needs_none { Some(true) } else { None };

        Self {
            cluster: node.shared().node.cluster.clone(),
            part,
            may_found: may_found.or(default),
            is_granted: AtomicBool::new(false),
            is_first_in_simulation: AtomicBool::new(true),
        }
    }

    /// Returns the present state.
    pub fn permission(&self) -> Permission {
        match self.may_found {
            Some(true) => Permission::Allowed,
            Some(false) => Permission::Forbidden,
            None if self.is_first_in_simulation() => Permission::Allowed,
            None if self.is_granted.load(Ordering::Relaxed) => Permission::Granted,
            None => Permission::Awaited,
        }
    }

    /// Gives or withdraws the operator's permit.
    pub fn set_granted(&self, is_granted: bool) {
        self.is_granted.store(is_granted, Ordering::Relaxed);
    }

    /// Records that the part exists, which uses the permit up.
    pub fn note_founded(&self) {
        self.set_granted(false);

        let was_first = self.is_first_in_simulation.swap(false, Ordering::Relaxed);
        if was_first && let Some(simulator) = observer::installed() {
            simulator.report_founding(&self.cluster, &self.part);
        }
    }

    /// Returns whether the simulator stands in for the operator of a first deployment.
    fn is_first_in_simulation(&self) -> bool {
        if !self.is_first_in_simulation.load(Ordering::Relaxed) {
            return false;
        }

        let Some(simulator) = observer::installed() else { return false };
        let Some(was_founded) = simulator.was_founded(&self.cluster, &self.part) else {
            return false;
        };
        self.is_first_in_simulation.fetch_and(!was_founded, Ordering::Relaxed);
        !was_founded
    }
}
