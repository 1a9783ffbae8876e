//! [`Readiness`]: whether a node and all its extensions can serve, and why not.

use std::error::Error;
use std::fmt;
use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

use chinwag_core::rpc::Status;

use crate::base::debug_as_display;
use crate::base::runtime::Alarm;
use crate::health::condition::{Condition, ConditionStatus};
use crate::health::node_health::Health;
use crate::life::task_guard::TaskGuard;
use crate::node::handle::Node;

/// The interval at which the node's health is polled. Polling is needed because no event reports a
/// change of the certificate's state.
const RECHECK_INTERVAL: Duration = Duration::from_millis(250);

/// The number of an error's sources that are searched, because a chain of them can be a cycle.
const SOURCES_MAX: usize = 32;

/// The health of a node and its unmet conditions, from [`Node::readiness`]. Its `Display` is
/// `ready`, or gives every reason in one line.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct Readiness {
    /// The result of [`Node::health`].
    pub health: Health,
    /// The conditions that wait or have failed, in the order of their names.
    pub unmet: Vec<ConditionStatus>,
}

impl Readiness {
    /// Returns whether the node is healthy and every condition is met.
    pub fn is_ready(&self) -> bool {
        self.health.is_ready() && self.unmet.is_empty()
    }
}

impl fmt::Display for Readiness {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // These two states add nothing to a list of unmet conditions.
        let is_explained = matches!(self.health, Health::Ready | Health::Failed);
        let health = (!is_explained || self.unmet.is_empty()).then(|| self.health.to_string());
        let reasons = health.into_iter().chain(self.unmet.iter().map(ToString::to_string));
        f.write_str(&Vec::from_iter(reasons).join("; "))
    }
}

/// The error of [`Node::ready`].
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct NotReady {
    /// The readiness when the wait ended.
    pub readiness: Readiness,
}

impl NotReady {
    /// Returns whether `error` is or wraps a `NotReady` that a leave has caused.
    pub(super) fn is_due_to_leave(error: &(dyn Error + 'static)) -> bool {
        let chain = std::iter::successors(Some(error), |&error| error.source());
        chain.take(SOURCES_MAX).any(|error| error.is::<LeaveBegun>())
    }
}

impl fmt::Display for NotReady {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the node is not ready: {}", self.readiness)
    }
}

debug_as_display!(NotReady);

impl Error for NotReady {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        (self.readiness.health == Health::Leaving).then_some(&LeaveBegun)
    }
}

/// The source of a [`NotReady`] that a leave has caused. Wrappers such as `anyhow::Error` hide the
/// type of an error, but pass on its source.
#[derive(Debug, thiserror::Error)]
#[error("{}", Health::Leaving)]
struct LeaveBegun;

/// # Readiness
impl Node {
    /// Returns whether the node and all its extensions can serve, and if not, why. It is cheap, and
    /// sends nothing.
    ///
    /// A condition may wait for other nodes. So a probe that decides whether the next node is
    /// started must ask [`Node::health`], or the first node of a cluster would wait for ever.
    pub fn readiness(&self) -> Readiness {
        let mut unmet = self.shared().conditions.read();
        unmet.retain(|condition| !condition.is_ready());
        Readiness { health: self.health(), unmet }
    }

    /// Waits until [`Node::readiness`] is met. Call it after adding the extensions. It does not
    /// wait for the set-up of [`Node::run`], so that the set-up can call it.
    ///
    /// ```
    /// # async fn example(node: chinwag::Node) -> Result<(), chinwag::error::NotReady> {
    /// node.ready(std::time::Duration::from_mins(1)).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`NotReady`] with every reason: after `timeout`, or as soon as the node leaves or has ended.
    /// A [critical task](Node::spawn_critical) that returns the error of a leave has not failed,
    /// unless it holds a [work guard](Node::work_guard).
    pub async fn ready(&self, timeout: Duration) -> Result<(), NotReady> {
        let shared = self.shared();
        shared.node.life.quick_results.extend().await;

        let deadline = self.now().mono + timeout;
        let mut alarm = Alarm::new(&*shared.node.runtime);
        let mut watch = shared.view.watch();
        let mut registration = shared.conditions.waiters.registration();

        poll_fn(|cx| {
            loop {
                // Register for changes of the conditions and of the member list before reading
                // them, so that none is missed. The watch stores the waker only when it is pending.
                registration.register(cx.waker());
                while watch.poll_published(cx) == Poll::Ready(true) {}

                let unmet = shared.conditions.unmet_beside_set_up();
                let readiness = Readiness { health: self.health(), unmet };
                let now = self.now().mono;
                if readiness.is_ready() {
                    return Poll::Ready(Ok(()));
                }

                // A node that leaves or has ended never becomes ready, so there is no point in
                // waiting.
                let is_ending = readiness.health == Health::Leaving || !readiness.health.is_live();
                if readiness.health == Health::Leaving
                    && let Some(task) = TaskGuard::current(&shared.node.life)
                {
                    task.handle_interrupted();
                }
                if now >= deadline || is_ending {
                    return Poll::Ready(Err(NotReady { readiness }));
                }

                std::task::ready!(alarm.poll(cx, Some(deadline.min(now + RECHECK_INTERVAL))));
            }
        })
        .await
    }

    /// Adds a condition to [`Node::readiness`], and returns the handle that sets its state. It
    /// begins as waiting, and replaces an earlier condition of the same name. The gauge
    /// `chinwag_condition_ready` shows it. Calls that [need](crate::Service::NEEDS) it are refused
    /// until it is first met.
    ///
    /// If you stop an extension and the node should stay ready, remove the extension's condition,
    /// as in `node.condition("store").remove()`.
    ///
    /// ```
    /// # async fn fill_cache() {}
    /// # async fn example(node: chinwag::Node) {
    /// let cache = node.condition("cache");
    /// cache.set_waiting("it is being filled");
    /// fill_cache().await;
    /// cache.set_ready();
    /// # }
    /// ```
    pub fn condition(&self, name: impl Into<String>) -> Condition {
        self.shared().conditions.add(name.into())
    }

    /// Checks the condition `name` by the rule of [`Service::NEEDS`](crate::Service::NEEDS), for
    /// work that is no call. It is cheap, and sends nothing.
    ///
    /// # Errors
    /// The status with which a call that needs this condition would now be refused. That includes
    /// a name that no condition has.
    pub fn check_need(&self, name: &str) -> Result<(), Status> {
        self.shared().conditions.mark_needed(name);
        self.shared().conditions.check(&[name])
    }
}
