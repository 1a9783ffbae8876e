//! [`Rotation`]: a set of members with its own round-robin cursors.

use std::sync::Arc;

use arc_swap::ArcSwapOption;
use chinwag_core::select::Topology;

/// A cached subset of a `Topology` (the members, grouped for selection). The subset has its own
/// round-robin cursors, which survive changes of the view.
///
/// A reader that finds the cache outdated replaces it without a lock, so that a user's member
/// filter never runs under a lock. If a race leaves an older version here, the next reader replaces
/// it again.
#[derive(Debug, Default)]
pub(crate) struct Rotation(ArcSwapOption<Topology>);

impl Rotation {
    /// Returns the cached subset if it has this `version`. Otherwise calls `derive` with the
    /// outdated subset, if any, and caches and returns the result.
    #[inline]
    pub(crate) fn of(
        &self,
        version: u64,
        derive: impl FnOnce(Option<&Topology>) -> Topology,
    ) -> Arc<Topology> {
        match self.0.load_full() {
            Some(latest) if latest.version() == version => latest,
            latest => {
                let next = Arc::new(derive(latest.as_deref()));
                self.0.store(Some(next.clone()));
                next
            }
        }
    }
}
