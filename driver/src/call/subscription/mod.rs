//! The caller's side of a subscription (`docs/protocol.md` §5.17): its opening, and the delay of
//! its end. The [`monitor`] ends it at a leave, or when its key moves.

mod monitor;

use std::sync::{Mutex, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use chinwag_core::__driver::drain::Phase;
use chinwag_core::rpc::{Code, Status};
use chinwag_core::time::Instant;

use crate::base::runtime::{Alarm, Boxed};
use crate::call::options::Timeout;
use crate::call::target::Target;
use crate::life::owned_task::OwnedTask;
use crate::link::subscriptions::OpenSubscription;
use crate::shared::SharedRef;

/// The least time from the opening of a subscription to the report of its end. Callers open
/// subscriptions in a loop, which would otherwise keep a core or a peer busy.
const DURATION_MIN: Duration = Duration::from_millis(100);

/// A reader's entry among the open subscriptions of its node. Dropping it removes the entry.
pub(super) struct Subscription {
    shared: SharedRef,
    number: u64,
    may_end_at: Instant,
    /// The mutex only keeps the reader `Sync`.
    end: Mutex<Option<HeldEnd>>,
}

/// The end that a reader has taken from its stream. It is ready when the reader may report it.
type HeldEnd = Boxed<'static, Result<(), Status>>;

impl Subscription {
    /// Registers the call that `target` has just opened.
    pub(super) fn new(target: &Target, open: OpenSubscription) -> Self {
        let shared = target.shared.clone();
        let number = shared.subscriptions.insert(open);
        if shared.subscriptions.claim_task() {
            OwnedTask::spawn(&shared.node, Box::pin(monitor::run(shared.clone())));
        } else if shared.node.life.leave.has_reached(Phase::Announced) {
            // The monitor may have ended the other subscriptions just before.
            shared.subscriptions.task_waker.wake();
        }
        Self { shared, number, may_end_at: may_end_at(target), end: Mutex::default() }
    }

    /// Waits until the subscription may report its end.
    pub(super) async fn delay(self) {
        delayed(self.shared.clone(), self.may_end_at, ()).await;
    }

    /// Keeps the stream's `end` for [`poll_end`](Self::poll_end).
    pub(super) fn hold_end(&mut self, end: Result<(), Status>) {
        *self.end() = Some(Box::pin(delayed(self.shared.clone(), self.may_end_at, end)));
    }

    /// Returns the held end when it is due, or `None` at once if there is none.
    pub(super) fn poll_end(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<(), Status>>> {
        let Some(held) = self.end() else { return Poll::Ready(None) };
        let end = ready!(held.as_mut().poll(cx));
        *self.end() = None;
        Poll::Ready(Some(end))
    }

    fn end(&mut self) -> &mut Option<HeldEnd> {
        self.end.get_mut().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.shared.subscriptions.remove(self.number);
    }
}

impl Target {
    /// Returns a clone to which the node's default timeout does not apply.
    pub(super) fn for_subscription(&self) -> Self {
        let mut target = self.clone();
        if matches!(target.options.timeout, Timeout::NodeDefault) {
            target.options.timeout = Timeout::Never;
        }
        target
    }

    /// Awaits the `opening` of a subscription unless this node has announced its leave, and delays
    /// a failure.
    pub(super) async fn subscribe<T>(
        &self,
        opening: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        let may_end_at = may_end_at(self);
        let status = if self.shared.node.life.leave.has_reached(Phase::Announced) {
            Status::unsent(Code::Unavailable, "this node is leaving, and opens no subscription")
        } else {
            match opening.await {
                Ok(call) => return Ok(call),
                Err(status) => status,
            }
        };
        Err(delayed(self.shared.clone(), may_end_at, status).await)
    }
}

/// Returns the earliest time at which a subscription that `target` opens now reports its end.
fn may_end_at(target: &Target) -> Instant {
    let now = target.shared.node.runtime.now().mono;
    let after_delay = now + DURATION_MIN;
    target.deadline(now).map_or(after_delay, |deadline| deadline.min(after_delay))
}

/// Returns `end` at the time `until`, or when the node has ended.
async fn delayed<T>(shared: SharedRef, until: Instant, end: T) -> T {
    let node = &shared.node;
    // The runtime of a node that has ended may have no timers any more.
    if node.life.is_closed() || until <= node.runtime.now().mono {
        node.life.quick_results.extend().await;
    } else {
        let ended = node.life.leave.wait_until(|| node.life.is_closed());
        Alarm::new(&*node.runtime).race(until, ended).await;
    }
    end
}
