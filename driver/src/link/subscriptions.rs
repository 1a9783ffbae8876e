//! [`Subscriptions`]: the open subscriptions that a node has made (`docs/protocol.md` §5.17). The
//! task that ends them is in `call::subscription`.

use std::collections::BTreeMap;
use std::mem::replace;
use std::sync::{Arc, Mutex};

use chinwag_core::id::{Epoch, NodeId};
use chinwag_core::select::{Rendezvous, Topology};
use chinwag_core::time::Instant;

use super::stream_halves::End;
use crate::balance::owner_checks::OwnerChecks;
use crate::base::sync::{TaskWaker, lock};

/// The state that a node's subscriptions share with their task. Its locks nest with no other.
#[derive(Default)]
pub(crate) struct Subscriptions {
    table: Mutex<Table>,
    pub(crate) checks: Mutex<OwnerChecks>,
    pub(crate) task_waker: TaskWaker,
}

#[derive(Default)]
struct Table {
    open: BTreeMap<u64, Arc<OpenSubscription>>,
    last_number: u64,
    has_task: bool,
}

/// The caller's end of one subscription.
pub(crate) struct OpenSubscription {
    pub(crate) end: End,
    pub(crate) service: &'static str,
    pub(crate) method: &'static str,
    pub(crate) member: NodeId,
    /// The run of `member` at the opening, or `None` if the view lacked it.
    pub(crate) epoch: Option<Epoch>,
    pub(crate) opened_at: Instant,
    pub(crate) key: Option<KeyRoute>,
}

/// The key of a subscription, and the members among which its owner is chosen.
pub(crate) struct KeyRoute {
    pub(crate) ranking: Rendezvous,
    /// Returns the current members of the cluster or group. It may run user code.
    pub(crate) members: Box<dyn Fn() -> Arc<Topology> + Send + Sync>,
}

impl Subscriptions {
    /// Adds a subscription, and returns its number.
    pub(crate) fn insert(&self, subscription: OpenSubscription) -> u64 {
        let mut table = lock(&self.table);
        table.last_number += 1;
        let number = table.last_number;
        table.open.insert(number, Arc::new(subscription));
        number
    }

    pub(crate) fn remove(&self, number: u64) {
        // Its drop locks a link, and may run user code.
        let _removed = { lock(&self.table).open.remove(&number) };
    }

    /// Returns the open subscriptions, each after its number.
    pub(crate) fn all(&self) -> Vec<(u64, Arc<OpenSubscription>)> {
        lock(&self.table).open.iter().map(|(number, open)| (*number, open.clone())).collect()
    }

    /// Returns whether the caller must start the task, because none is running.
    pub(crate) fn claim_task(&self) -> bool {
        !replace(&mut lock(&self.table).has_task, true)
    }

    /// Returns whether the task must end, because no subscription is left.
    pub(crate) fn release_task(&self) -> bool {
        let mut table = lock(&self.table);
        table.has_task = !table.open.is_empty();
        !table.has_task
    }

    /// Handles the news that `member` has added `service`.
    pub(crate) fn handle_notice(&self, member: NodeId, service: &str) {
        let is_news = lock(&self.checks).handle_notice(member, service);
        if is_news {
            self.task_waker.wake();
        }
    }
}
