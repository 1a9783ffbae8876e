//! [`Group`]: the members that satisfy a condition.

use std::fmt;
use std::sync::Arc;

use chinwag_core::membership::Member;
use chinwag_core::select::{Consistency, Picks, Rendezvous, SelectError, Topology};

use crate::balance::balancer::CandidateSets;
use crate::balance::rotation::Rotation;
use crate::shared::Shared;
use crate::stats::meter::ByName;

/// The members of the cluster that satisfy a condition, such as having a role or a tag; see
/// [`Node::group`](crate::Node::group).
///
/// A group follows membership changes, and uses the node's selector. It starts its rotation through
/// the members at a random position, which its clones share. It does not keep the node alive.
#[derive(Clone)]
pub struct Group {
    shared: Arc<Shared>,
    parts: Arc<Parts>,
}

struct Parts {
    is_in: Box<dyn Fn(&Member) -> bool + Send + Sync>,
    members: Rotation,
    /// The members for balanced calls within this group, by service and method.
    by_method: ByName<ByName<CandidateSets>>,
}

impl Group {
    pub(crate) fn new(
        shared: Arc<Shared>,
        is_in: impl Fn(&Member) -> bool + Send + Sync + 'static,
    ) -> Self {
        let members = Rotation::default();
        let by_method = ByName::default();
        Self { shared, parts: Arc::new(Parts { is_in: Box::new(is_in), members, by_method }) }
    }

    /// Returns the current members of the group, by data centre. [`Topology::has_local`] says
    /// whether this node is one of them.
    pub fn topology(&self) -> Arc<Topology> {
        let all = self.shared.view.topology();
        self.parts.members.of(all.version(), |before| {
            let members = self.shared.view.members();
            let part = all.part(before, |id| members.get(id).is_some_and(&self.parts.is_in));
            // With the node's own seed, a new group for each call would always pick one member.
            match before {
                None => part.seeded(self.shared.next_group_seed()),
                Some(_) => part,
            }
        })
    }

    pub(super) fn candidates(&self, service: &'static str, method: &'static str) -> &CandidateSets {
        self.parts.by_method.of(service).of(method)
    }

    /// Chooses members of the group with the node's selector, never this node itself. A majority
    /// means a majority of the group. This node counts towards it only if it is in the group.
    ///
    /// # Errors
    /// As [`Node::select`](crate::Node::select). A quorum of an empty group fails too.
    pub fn select(&self, level: Consistency) -> Result<Picks, SelectError> {
        let cluster = self.shared.view.topology();
        self.shared.select(&***self.shared.selector.load(), &cluster, &self.topology(), level)
    }

    /// Returns the `count` members of the group that own `key`, the first owner first. This node
    /// may be one of them. See [`Node::owners`](crate::Node::owners) for details.
    ///
    /// # Errors
    /// [`SelectError`] if the group has fewer than `count` members.
    pub fn owners(&self, key: impl AsRef<[u8]>, count: usize) -> Result<Picks, SelectError> {
        owners(&self.topology(), key.as_ref(), count)
    }

    /// Returns the owners of `key` like
    /// [`Node::owners_across_data_centers`](crate::Node::owners_across_data_centers), but only
    /// among the members of the group.
    ///
    /// # Errors
    /// [`SelectError`] if the group has fewer than `count` members.
    pub fn owners_across_data_centers(
        &self,
        key: impl AsRef<[u8]>,
        count: usize,
    ) -> Result<Picks, SelectError> {
        owners_across(&self.topology(), key.as_ref(), count)
    }
}

pub(crate) fn owners(on: &Topology, key: &[u8], count: usize) -> Result<Picks, SelectError> {
    let mut picks = Picks::new();
    Rendezvous::new(key).owners(on, count, &mut picks)?;
    Ok(picks)
}

pub(crate) fn owners_across(on: &Topology, key: &[u8], count: usize) -> Result<Picks, SelectError> {
    let mut picks = Picks::new();
    Rendezvous::new(key).owners_across_data_centers(on, count, &mut picks)?;
    Ok(picks)
}

impl fmt::Debug for Group {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Group").field("members", &self.topology().len()).finish_non_exhaustive()
    }
}
