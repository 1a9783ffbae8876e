//! [`Rotation`]: a set of members with its own round-robin cursors.

use std::sync::Arc;

use arc_swap::ArcSwapOption;
use chinwag_core::select::Topology;

/// A cached part of a topology. Its cursors advance independently, and survive changes of the view.
///
/// A reader that finds the cache outdated replaces it without a lock, so that a user's condition
/// never runs under one. If a race leaves an older version here, the next reader replaces it again.
#[derive(Debug, Default)]
pub(crate) struct Rotation(ArcSwapOption<Topology>);

impl Rotation {
    /// Returns the part for the version of `all`. If that is new, `derive` gets the earlier part.
    pub(crate) fn of(
        &self,
        all: &Topology,
        derive: impl FnOnce(Option<&Topology>) -> Topology,
    ) -> Arc<Topology> {
        match self.0.load_full() {
            Some(latest) if latest.version() == all.version() => latest,
            latest => {
                let next = Arc::new(derive(latest.as_deref()));
                self.0.store(Some(next.clone()));
                next
            }
        }
    }
}

/// The rotations of one method's balanced calls.
#[derive(Debug, Default)]
pub(crate) struct MethodRotations {
    others: Rotation,
    including_local: Rotation,
}

impl MethodRotations {
    /// Returns `all` with the method's own cursors.
    pub(crate) fn of(&self, all: &Topology, includes_local: bool) -> Arc<Topology> {
        match includes_local {
            true => self.including_local.of(all, |before| all.including_local(before)),
            false => self.others.of(all, |before| all.part(before, |_| true)),
        }
    }
}
