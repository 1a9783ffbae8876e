//! The replica's condition in the readiness of its node.

use std::sync::Arc;
use std::time::Duration;

use chinwag::Node;

use super::Replica;
use crate::model::lock;
use crate::roster::join;
use crate::storage::any::StorageError;

/// The name of the condition.
const NAME: &str = "store";

/// The time between two writes that find out whether a storage that has failed works again.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// The way in which a replica has ended while its node goes on.
#[derive(Clone, Copy)]
pub(crate) enum End {
    Closed,
    Retired,
}

impl Replica {
    /// Adds the condition to `node`, with the task that clears a failure of the storage. A node
    /// that is not ready gets no requests, so no other write may ever show that the storage works.
    pub(crate) fn report_to(self: &Arc<Self>, node: &Node) {
        self.condition.get_or_init(|| node.condition(NAME));
        self.report();
        let (replica, runtime) = (self.clone(), node.runtime());
        node.spawn(async move {
            while replica.node().is_ok() {
                runtime.sleep(PROBE_INTERVAL).await;
                if lock(&replica.failure).is_some() && replica.probe_storage().await.is_ok() {
                    *lock(&replica.failure) = None;
                }
                // Also corrects the outcome of two reports that have crossed.
                replica.report();
            }
        });
    }

    /// Saves a mark again, unchanged.
    async fn probe_storage(&self) -> Result<(), StorageError> {
        let _saving = self.saving.lock().await;
        self.storage()?.save_mark(join::MARK, self.state().join.to_mark()).await
    }

    pub(super) fn report_failure(&self, error: &StorageError) {
        *lock(&self.failure) = Some(error.clone());
        self.report();
    }

    /// Returns the latest error of the storage, unless it is known to work again.
    pub(crate) fn storage_failure(&self) -> Option<StorageError> {
        lock(&self.failure).clone()
    }

    pub(super) fn report(&self) {
        let Some(condition) = self.condition.get() else { return };
        match self.storage_failure() {
            Some(error) => condition.set_failed(error.to_string()),
            None if self.is_ready() => condition.set_ready(),
            None if !self.config.may_found && !self.state().roster().exists() => {
                condition.set_waiting("it has not found the store, and `may_found` is off");
            }
            None => condition.set_waiting("it has not caught up with a majority of the replicas"),
        }
    }
}

impl End {
    /// Replaces the condition, so that the tasks of the replica can no longer change it.
    pub(crate) fn report_to(self, node: &Node) {
        let condition = node.condition(NAME);
        match self {
            Self::Closed => condition.set_waiting("it was closed, and not added again"),
            Self::Retired => condition.set_failed("this replica has retired"),
        }
    }
}
