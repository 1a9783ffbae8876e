//! The part of the leases in a leave of their node.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use chinwag::cluster::WorkGuard;
use chinwag::extension::WorkGuardExt;
use chinwag::limits::LEAVE_GUARD_WAIT_MAX;

use crate::shared::{Shared, lock};

/// Stops competing when the node leaves, and delays the end of the leave until all leases are given
/// up.
pub(crate) async fn run(shared: Arc<Shared>, guard: WorkGuard) {
    guard.leaving().await;
    let sets = lock(&shared.sets).clone();
    sets.values().for_each(|set| set.withdraw_if(|_| true));

    let settled = || async {
        for set in sets.values() {
            set.wait_for(|state, _| set.is_settled(state).then_some(())).await;
        }
    };

    // Until the announcement, the node still takes calls for the slots that it holds.
    let half = shared.node.upgrade().map(|node| node.drain_timeout() / 2).unwrap_or_default();
    _ = shared.runtime.timeout(LEAVE_GUARD_WAIT_MAX.min(half), settled()).await;

    if sets.values().any(|set| set.state().holder.has_leases()) {
        // The holder of any other guard may need one of these leases.
        guard.drained_late().await;
        shared.is_drained.store(true, Relaxed);
        settled().await;
    } else {
        // Handlers can still observe slots, and the other guards keep their order. Voters that have
        // not answered a release by now are not waited for, because their grants expire.
        guard.drained_last().await;
        shared.is_drained.store(true, Relaxed);
    }
}
