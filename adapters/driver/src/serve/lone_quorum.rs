//! Warns when a node that is cut off selects a quorum that has no other member.

use std::sync::atomic::Ordering::Relaxed;

use chinwag_core::select::{Consistency, Picks};

use crate::serve::shared::Shared;

impl Shared {
    /// Warns if `picks` make this node a quorum by itself while it is cut off. Warns only once each
    /// time that it is cut off.
    #[inline]
    pub(crate) fn warn_of_lone_quorum(&self, level: Consistency, picks: &Picks) {
        use Consistency::{EachQuorum, LocalQuorum, Quorum};

        let may_warn = &self.may_warn_of_lone_quorum;
        if picks.is_empty()
            && matches!(level, Quorum | LocalQuorum | EachQuorum)
            && may_warn.load(Relaxed)
            && self.is_cut_off()
            && may_warn.swap(false, Relaxed)
        {
            tracing::warn!(
                target: "chinwag::node",
                local = %self.node.id,
                "this node is cut off, and is a quorum by itself: `select({level:?})` has picked \
                 no other member. For writes, count the majority from your number of replicas"
            );
        }
    }
}
