//! Decides whether a node that has picked nobody is a quorum by itself.

use std::sync::atomic::Ordering::Acquire;

use chinwag_core::__driver::MembershipExt;
use chinwag_core::membership::Membership;
use chinwag_core::select::{Consistency, NodeSelector, Picks, SelectError, Topology};

use crate::shared::Shared;

impl Shared {
    /// Picks members of `among`, which is `cluster` or a part of it.
    ///
    /// # Errors
    /// The selector's error. Also fails if a quorum level picks nobody, unless this node is known
    /// to be a quorum by itself. `All` fails likewise until the node has first joined.
    #[inline]
    pub(crate) fn select(
        &self,
        selector: &dyn NodeSelector,
        cluster: &Topology,
        among: &Topology,
        level: Consistency,
    ) -> Result<Picks, SelectError> {
        use Consistency::{All, EachQuorum, LocalQuorum, Quorum};

        let mut picks = Picks::new();
        selector.select(among, level, &mut picks)?;
        if picks.is_empty() && level == All && self.has_never_joined() {
            return Err(SelectError::NoContact);
        }
        if !picks.is_empty() || !matches!(level, Quorum | LocalQuorum | EachQuorum) {
            return Ok(picks);
        }

        if self.node.is_guest || !among.has_local() {
            return Err(SelectError::NoMembers);
        }

        let is_missing = |membership: &mut Membership| misses_members(membership, cluster);
        if self.is_joining() || self.membership(is_missing) == Some(true) {
            return Err(SelectError::NoContact);
        }
        Ok(picks)
    }

    /// Returns whether the node is still joining for the first time.
    fn has_never_joined(&self) -> bool {
        !self.node.is_guest && !self.node.has_member_table.load(Acquire) && self.is_joining()
    }
}

/// Returns whether members may exist that do not answer this node, or that `cluster` lacks.
fn misses_members(membership: &Membership, cluster: &Topology) -> bool {
    // The view may be older than membership, so either can be the empty one.
    let sees_nobody = cluster.is_empty() || membership.live_count() == 0;
    membership.is_cut_off() || (sees_nobody && !membership.is_alone())
}
