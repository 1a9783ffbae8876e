//! [`StoreConfig`]: the settings of a replica.

use std::time::Duration;

const WEEK: Duration = Duration::from_hours(7 * 24);

/// The timeouts, intervals and replica counts of a store. The methods of
/// [`StoreExtension`](crate::StoreExtension) set and document them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct StoreConfig {
    pub(crate) timeout: Duration,
    pub(crate) exchange_interval: Duration,
    pub(crate) purge_interval: Duration,
    pub(crate) purge_after: Duration,
    /// The time after which any absent replica is given up, if the user has set it.
    pub(crate) forget_after: Option<Duration>,
    /// The minimum number of replicas that `Quorum` and `All` assume, this one included, if the
    /// user has set it.
    pub(crate) replicas_min: Option<usize>,
    /// Whether the replica may found a store, if the user has set it.
    pub(crate) may_found: Option<bool>,
    /// Whether the storage is a `MemoryStorage`, and so is empty at every start of a process.
    pub(crate) is_in_memory: bool,
    pub(crate) read_cache_len: usize,
}

impl StoreConfig {
    /// Returns the time after which an absent replica loses its vote, and may be deregistered.
    pub(crate) fn absence_max(&self) -> Duration {
        self.forget_after.unwrap_or(WEEK)
    }

    /// Returns the minimum number of replicas that a consistency level assumes, even if fewer are
    /// known.
    pub(crate) fn counted_min(&self) -> usize {
        self.replicas_min.unwrap_or(1)
    }

    /// Returns whether the replica could found a store alone, without the user having asked for it.
    pub(crate) fn founds_alone_by_default(&self) -> bool {
        self.may_found != Some(false) && self.replicas_min.is_none()
    }
}

impl Default for StoreConfig {
    fn default() -> Self {
        Self {
            timeout: Duration::from_secs(5),
            exchange_interval: Duration::from_secs(10),
            purge_interval: Duration::from_mins(1),
            purge_after: Duration::from_hours(1),
            forget_after: None,
            replicas_min: None,
            may_found: None,
            is_in_memory: false,
            read_cache_len: 32 << 20,
        }
    }
}
