//! The part of the leases in a leave of their node.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use chinwag::WorkGuard;
use chinwag::limits::LEAVE_GUARD_WAIT_MAX;
use futures_lite::future::or;

use crate::shared::{Shared, lock};

/// Stops competing when the node leaves, and delays the end of the leave until all leases are given
/// up. Until then the guard acts late, because the holder of another guard may need its lease.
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
    let end_leases = async {
        guard.drained_late().await;
        shared.is_drained.store(true, Relaxed);
        pending::<()>().await;
    };
    or(settled(), end_leases).await;
    // Without a lease, this guard leaves the order of the others as it is.
    guard.drained_last().await;
    shared.is_drained.store(true, Relaxed);
}
