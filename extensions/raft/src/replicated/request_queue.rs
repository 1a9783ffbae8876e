//! [`RequestQueue`]: a queue in front of limited capacity, which keeps doing useful work under
//! overload.
//!
//! The [`Policy`] makes all decisions. This file gives it the time, and wakes the requests.

mod backlog;
mod policy;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chinwag::NodeRuntime;
use chinwag::extension::Ticket;
use chinwag::protocol::time::Instant;
use futures_lite::future::or;
use tokio::sync::oneshot;

use self::backlog::{Backlog, Start};
pub(crate) use self::policy::Limit;
use self::policy::{Entered, Policy, QueuedRequest};
use crate::lock;

/// Lets requests begin as their [`Limit`] allows.
pub(crate) struct RequestQueue {
    runtime: NodeRuntime,
    state: Mutex<RequestQueueState>,
}

struct RequestQueueState {
    policy: Policy,
    /// The sender that wakes each waiting request.
    waiting: BTreeMap<Ticket, oneshot::Sender<Start>>,
}

impl RequestQueue {
    pub(crate) fn new(runtime: NodeRuntime, limit: Limit) -> Arc<Self> {
        let state = RequestQueueState { policy: Policy::new(limit), waiting: BTreeMap::new() };
        Arc::new(Self { runtime, state: Mutex::new(state) })
    }

    /// Waits until a request of `len` bytes may begin. Returns `None` after `timeout`.
    pub(crate) async fn enter(
        self: &Arc<Self>,
        len: usize,
        timeout: Duration,
    ) -> Option<RequestGuards<'_>> {
        let now = self.now();
        let (ticket, poll_at, begun) = {
            let mut state = lock(&self.state);
            let (ticket, entered) = state.policy.enter(QueuedRequest { len, timeout }, now);
            let poll_at = match entered {
                Entered::Begun(start) => return Some(self.guards(ticket, len, start)),
                Entered::Waiting { poll_at } => poll_at,
            };

            let (begin, begun) = oneshot::channel();
            state.waiting.insert(ticket, begin);
            self.admit(&mut state);
            (ticket, poll_at, begun)
        };

        // The guards exist during the wait, so that a cancelled request leaves the queue.
        let mut guards = self.guards(ticket, len, Start::default());
        let expired = async {
            // The wait itself can make room, even if no other request ends meanwhile.
            self.runtime.sleep_until(poll_at).await;
            self.admit(&mut lock(&self.state));

            self.runtime.sleep_until(now + timeout).await;
            None
        };
        guards.permit.start = or(async { begun.await.ok() }, expired).await?;
        Some(guards)
    }

    /// Reads or updates the measurements that [`Limit::Measured`] follows.
    pub(crate) fn backlog<T>(&self, access: impl FnOnce(&mut Backlog) -> T) -> T {
        access(&mut lock(&self.state).policy.backlog)
    }

    /// Returns the guards of the request with this `ticket`.
    fn guards(self: &Arc<Self>, ticket: Ticket, len: usize, start: Start) -> RequestGuards<'_> {
        RequestGuards {
            caller: CallerGuard { queue: self, ticket: Some(ticket) },
            permit: QueuePermit { queue: self.clone(), ticket, len, start },
        }
    }

    /// Wakes the waiting requests that may begin.
    fn admit(&self, state: &mut RequestQueueState) {
        while !state.waiting.is_empty()
            && let Some((ticket, start)) = state.policy.poll_start(self.now())
        {
            let begin = state.waiting.remove(&ticket).expect("each request has its sender");
            // If the request was cancelled meanwhile, its permit frees the room.
            let _fails_if_cancelled = begin.send(start);
        }
    }

    fn now(&self) -> Instant {
        self.runtime.now().mono
    }
}

/// The guards of a request that has begun. A write in the log outlives its caller.
pub(crate) struct RequestGuards<'a> {
    pub(crate) caller: CallerGuard<'a>,
    pub(crate) permit: QueuePermit,
}

/// A guard that tells the queue if a caller gives up.
pub(crate) struct CallerGuard<'a> {
    queue: &'a RequestQueue,
    /// `None` once the caller has its answer.
    ticket: Option<Ticket>,
}

impl CallerGuard<'_> {
    /// Ends the wait of a caller that gets its answer.
    pub(crate) fn finish(mut self) {
        self.ticket = None;
    }
}

impl Drop for CallerGuard<'_> {
    fn drop(&mut self) {
        if let Some(ticket) = self.ticket {
            let now = self.queue.now();
            lock(&self.queue.state).policy.handle_loss(ticket, now);
        }
    }
}

/// A request's share of the capacity. Dropping it lets further requests begin.
pub(crate) struct QueuePermit {
    queue: Arc<RequestQueue>,
    ticket: Ticket,
    len: usize,
    start: Start,
}

impl QueuePermit {
    /// Frees the share of a write that was applied, and so shows the speed of the group.
    pub(crate) fn finish(self, committed_at: Instant) {
        let now = self.queue.now();
        self.queue.backlog(|backlog| backlog.handle_write(self.start, committed_at, now));
    }
}

impl Drop for QueuePermit {
    fn drop(&mut self) {
        let mut state = lock(&self.queue.state);
        state.waiting.remove(&self.ticket);
        state.policy.handle_end(self.ticket, self.len);
        self.queue.admit(&mut state);
    }
}
