//! [`Rotation`]: a position of its own in the rotation through the members.

use std::sync::Arc;

use arc_swap::ArcSwapOption;
use chinwag_core::id::NodeId;
use chinwag_core::select::Topology;

/// A cached part of a topology. Its cursors advance independently, and survive changes of the view.
///
/// A reader that finds the cache outdated replaces it without a lock, so that a user's condition
/// never runs under one. If a race leaves an older version here, the next reader replaces it again.
#[derive(Debug, Default)]
pub(crate) struct Rotation(ArcSwapOption<Topology>);

impl Rotation {
    /// Returns the members of `all` for which `is_in` returns `true`.
    pub(crate) fn of(&self, all: &Topology, is_in: impl FnMut(NodeId) -> bool) -> Arc<Topology> {
        match self.0.load_full() {
            Some(latest) if latest.version() == all.version() => latest,
            latest => {
                let next = Arc::new(all.part(latest.as_deref(), is_in));
                self.0.store(Some(next.clone()));
                next
            }
        }
    }
}
