//! [`LimitCache`]: one node's copy of the tenants' limits.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use chinwag::Status;

/// A cache whose lock is never held during a read, so that a slow read delays only its caller.
#[derive(Default)]
pub(crate) struct LimitCache(Mutex<State>);

#[derive(Default)]
struct State {
    limits: BTreeMap<String, u64>,
    /// The number of times that the cache was cleared.
    generation: u64,
    is_disabled: bool,
}

impl LimitCache {
    /// Returns the cached limit of `tenant`, or else the result of `read`.
    pub(crate) async fn get_or(
        &self,
        tenant: &str,
        read: impl Future<Output = Result<u64, Status>>,
    ) -> Result<u64, Status> {
        let generation = {
            let state = self.state();
            if let Some(limit) = state.limits.get(tenant) {
                return Ok(*limit);
            }
            state.generation
        };
        let limit = read.await?;
        let mut state = self.state();
        // If the cache was cleared during the read, the limit may already be out of date.
        if state.generation == generation && !state.is_disabled {
            state.limits.insert(tenant.to_owned(), limit);
        }
        Ok(limit)
    }

    /// Forgets all limits, including those that are being read.
    pub(crate) fn clear(&self) {
        let mut state = self.state();
        state.limits.clear();
        state.generation += 1;
    }

    /// Empties the cache, and keeps it empty.
    pub(crate) fn disable(&self) {
        let mut state = self.state();
        state.limits.clear();
        state.is_disabled = true;
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
