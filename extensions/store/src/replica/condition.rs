//! The replica's *condition*: its entry in the readiness of its node (PROTOCOL.md §6.1.5, §6.1.6,
//! §6.4.7).
//!
//! Suppose that A's disk fills up. A still answers pings, so callers would go on choosing it, and
//! their writes would fail. But once A is unready it gets no requests, so no user's write may ever
//! show that the disk has room again.
//!
//! The condition is therefore set to ready only if the replica has caught up, and its storage has
//! neither failed nor become slow. A task checks the storage each second. It tests a failed or slow
//! one with a *probe*, a small write, so that the replica recovers without any traffic. Peers learn
//! of a failure from the node's metadata entry `store`.
//!
//! The condition's *grace* says whether the node admits calls that need the store while the
//! condition is not met. Usually it does so for a few seconds, because their handlers wait or fail.
//! But a new replica that has yet to copy the store would give wrong answers from its watchers, so
//! its node refuses such calls at once.
//!
//! The [glossary](crate::glossary) defines the other terms.

use std::sync::Arc;
use std::time::Duration;

use chinwag::Node;
use chinwag::extension::{ConditionExt, Grace};
use chinwag::monitoring::Condition;

use super::Replica;

/// The name of the condition.
pub(crate) const NAME: &str = "store";

/// The time between two writes that find out whether a storage that has failed works again.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// The time that a working storage may take for a write, however short the `timeout` is. A
/// transaction has up to three syncs, so this forgives syncs of 1.5 s.
const STALL_FORGIVEN: Duration = Duration::from_secs(5);

/// The way in which a replica has ended while its node goes on.
#[derive(Clone, Copy)]
pub(crate) enum ReplicaEnd {
    Closed,
    Retired,
}

impl Replica {
    /// Adds the condition to `node`, and starts the task that checks the storage. That task notices
    /// a stall, and clears a failure once the storage works again.
    pub(crate) fn report_to(self: &Arc<Self>, node: &Node) {
        let condition = self.condition.get_or_init(|| node.condition(NAME));
        condition.set_grace(Grace::Usual);
        self.disk.report_failures_to(condition);
        self.report();

        // This check runs before the user can add a service, so no call is admitted too early.
        if !self.settle_grace(condition) {
            let replica = self.clone();
            let condition = condition.clone();
            node.spawn(async move { replica.watch_for_store(&condition).await });
        }

        let runtime = node.runtime();
        let replica = self.clone();
        node.spawn(async move {
            while replica.node().is_ok() {
                runtime.sleep(PROBE_INTERVAL).await;
                replica.check_storage().await;
                // Two tasks may have set the condition in the wrong order. This corrects that too.
                replica.report();
            }
        });
    }

    /// Waits until it is known whether the replica must copy an existing store, and sets the grace.
    /// This does not share the task that checks the storage, because calls would get wrong answers
    /// while that task waited for the disk.
    async fn watch_for_store(&self, condition: &Condition) {
        loop {
            let changed = self.standing.changed();
            if self.settle_grace(condition) {
                return;
            }
            changed.await;
        }
    }

    /// If the replica must first copy an existing store, makes the node refuse calls and leases
    /// until the replica is ready. Returns `false` if that is not known yet.
    fn settle_grace(&self, condition: &Condition) -> bool {
        // Such a replica has its copy already, or needs none.
        if self.standing.is_ready() || self.standing.state().has_ever_voted() {
            return true;
        }

        match self.standing.replicas(|replicas| replicas.needs_first_copy()) {
            // A watcher would lack keys. One-way messages are still admitted, because their senders
            // cannot try another member.
            Ok(true) => {
                condition.set_grace(Grace::OneWay);
                true
            }
            // The replica may yet found a store, or find one.
            Ok(false) => false,
            // A closed replica has nothing left to decide.
            Err(_closed) => true,
        }
    }

    /// Records that the replica has caught up, reports that, and wakes the tasks that wait for it.
    pub(crate) fn set_ready(&self) {
        self.standing.note_ready();
        self.report();
        self.standing.notify_change();
    }

    /// Records a stall as a failure, and clears a failure once a write succeeds in time. Waits for
    /// as long as the disk hangs.
    async fn check_storage(self: &Arc<Self>) {
        let stall_max = self.config.timeout.max(STALL_FORGIVEN);
        let was_stalled = self.disk.fail_if_stalled(stall_max);

        if !self.recover_storage(stall_max).await {
            return;
        }
        if was_stalled {
            let local = self.me;
            tracing::info!(target: "chinwag::store", %local, "the storage works again");
        }

        // Only a quick write ends the slow state, and an idle storage gets none.
        if self.disk.is_slow() && self.disk.is_idle() {
            // The probe has a task of its own, so that this one still notices if it hangs.
            let replica = self.clone();
            self.runtime().spawn(async move { replica.standing.probe_storage().await });
        }
    }

    /// Probes a failed storage until a probe takes less than `time_max`, and then clears the
    /// failure. Returns whether the storage works: `false` as soon as it gives another error.
    async fn recover_storage(&self, time_max: Duration) -> bool {
        while self.disk.failure().is_some() {
            // This tells the peers of the failure before the probe, which may hang.
            self.standing.keep_advertised();
            let took = match self.standing.probe_storage().await {
                Ok(took) => took,
                Err(error) => {
                    self.disk.note_failed_probe(&error);
                    return false;
                }
            };

            // A write that has failed may have taken effect, so the indexes must be read again.
            for keyspace in self.documents.keyspaces() {
                if self.documents.rebuild_if_doubtful(&keyspace).await.is_err() {
                    return false;
                }
            }

            // A probe that took longer has itself stalled, so the loop tries again.
            if took < time_max {
                self.disk.clear_failure();
                self.standing.keep_advertised();
            }
        }
        true
    }

    /// Sets the condition. Trouble with the disk comes first, because it keeps even a replica that
    /// has caught up from serving.
    fn report(&self) {
        let Some(condition) = self.condition.get() else { return };

        if let Some(error) = self.disk.failure() {
            condition.set_failed(error.to_string());
        } else if self.disk.is_slow() {
            condition.set_waiting("its disk is too slow");
        } else if self.standing.is_ready() {
            condition.set_ready();
        } else {
            condition.set_waiting(self.standing.reason_to_wait());
        }
    }
}

impl ReplicaEnd {
    /// Replaces the condition, so that the tasks of the replica can no longer change it.
    pub(crate) fn report_to(self, node: &Node) {
        let condition = node.condition(NAME);
        match self {
            Self::Closed => condition.set_waiting("it was closed, and not added again"),
            Self::Retired => condition.set_failed("this replica has retired"),
        }
    }
}
