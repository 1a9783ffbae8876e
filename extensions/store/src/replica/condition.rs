//! The replica's condition in the readiness of its node.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use chinwag::{Node, NodeId};

use super::Replica;
use crate::model::lock;
use crate::roster::join;
use crate::storage::any::StorageError;

/// The name of the condition.
pub(crate) const NAME: &str = "store";

/// The time between two writes that find out whether a storage that has failed works again.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// The time that a working storage may take for a write, however short the `timeout` is. A
/// transaction has up to three syncs, so this forgives syncs of 1.5 s.
const STALL_FORGIVEN: Duration = Duration::from_secs(5);

/// The way in which a replica has ended while its node goes on.
#[derive(Clone, Copy)]
pub(crate) enum End {
    Closed,
    Retired,
}

impl Replica {
    /// Adds the condition to `node`, with the task that notices a stall and clears a failure of
    /// the storage. A node that is not ready gets no requests, so no other write may ever show that
    /// the storage works.
    pub(crate) fn report_to(self: &Arc<Self>, node: &Node) {
        self.condition.get_or_init(|| node.condition(NAME));
        self.report();
        let runtime = node.runtime();
        let replica = self.clone();
        node.spawn(async move {
            while replica.node().is_ok() {
                runtime.sleep(PROBE_INTERVAL).await;
                replica.check_storage().await;
                // Also corrects the outcome of two reports that have crossed.
                replica.report();
            }
        });
    }

    /// Records a stall as a failure, and clears a failure once a write succeeds in time. Waits for
    /// as long as the disk hangs.
    async fn check_storage(self: &Arc<Self>) {
        let local = self.me;
        let stall_max = self.config.timeout.max(STALL_FORGIVEN);
        let stall = self.stall(stall_max);
        if let Some(error) = &stall {
            tracing::warn!(target: "chinwag::store", %local, "{error}");
            self.counters().storage_errors += 1;
            self.report_failure(error);
        }
        while self.storage_failure().is_some() {
            self.keep_advertised();
            let took = match self.probe_storage().await {
                Ok(took) => took,
                Err(error) => return self.report_failed_probe(&error),
            };
            // The storage may have kept a write that has failed.
            for keyspace in self.keyspaces() {
                let Ok(()) = self.make_sure(&keyspace).await else { return };
            }
            if took < stall_max {
                *lock(&self.failure) = None;
                self.keep_advertised();
            }
        }
        if stall.is_some() {
            tracing::info!(target: "chinwag::store", %local, "the storage works again");
        }
        if self.is_storage_slow() && self.is_storage_idle() {
            // The probe has a task of its own, so that this one still notices if it hangs.
            let replica = self.clone();
            self.runtime().spawn(async move { replica.probe_storage().await });
        }
    }

    /// Saves a mark again, unchanged. Returns the time that the storage took.
    pub(super) async fn probe_storage(&self) -> Result<Duration, StorageError> {
        let _saving = self.saving.lock().await;
        let began = self.runtime().now().mono;
        self.tracked(1, self.storage()?.save_mark(join::MARK, self.state().join.to_mark())).await?;
        Ok(self.runtime().now().mono.since(began))
    }

    pub(super) fn report_failure(&self, error: &StorageError) {
        // A refusal follows an error of the disk, and only that error names the cause.
        let has_cause = self.storage_failure().is_some_and(|it| it.needs_reopening());
        if !(has_cause && error.lacks_cause()) {
            *lock(&self.failure) = Some(error.clone());
        }
        self.report();
    }

    /// Reports the `error` of a probe, and asks for a restart if the storage will not recover.
    fn report_failed_probe(&self, error: &StorageError) {
        self.report_failure(error);
        if error.is_permanent()
            && let Some(condition) = self.condition.get()
            && let Some(cause) = self.storage_failure()
        {
            condition.set_failed_fatally(cause.to_string());
        }
    }

    /// Returns the latest error of the storage, unless it is known to work again.
    pub(crate) fn storage_failure(&self) -> Option<StorageError> {
        lock(&self.failure).clone()
    }

    pub(super) fn report(&self) {
        let Some(condition) = self.condition.get() else { return };
        match self.storage_failure() {
            Some(error) => condition.set_failed(error.to_string()),
            None if self.is_storage_slow() => condition.set_waiting("its disk is too slow"),
            None if self.is_ready() => condition.set_ready(),
            None if !self.config.may_found && !self.state().roster().exists() => {
                condition.set_waiting("it has not found the store, and `may_found` is off");
            }
            None => condition.set_waiting(self.reason_to_wait()),
        }
    }

    /// Sets the voters that the next report names.
    pub(crate) fn set_awaited(&self, voters: BTreeSet<NodeId>) {
        *lock(&self.awaited) = voters;
    }

    fn reason_to_wait(&self) -> String {
        let reason = "it has not caught up with a majority of the replicas";
        let awaited = Vec::from_iter(lock(&self.awaited).iter().map(NodeId::to_string));
        if awaited.is_empty() {
            return reason.to_owned();
        }
        let state = self.state();
        let others = state.roster().voters().keys().filter(|id| **id != self.me);
        let others = Vec::from_iter(others.map(NodeId::to_string)).join(", ");
        format!("{reason}: of the voters {others}, it waits for {}", awaited.join(", "))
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
