//! [`HandlerLimit`]: makes the handlers of one service wait for a permit (`docs/protocol.md`
//! §5.12.13).
//!
//! A call is *decided* when it stops waiting: its handler may run, or it is refused.

use std::future::{Future, poll_fn};
use std::mem::DropGuard;
use std::num::NonZeroUsize;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::task::Poll;

use bytes::Bytes;
use chinwag_core::__driver::drain::Phase;
use chinwag_core::__driver::rpc::{GUEST_SHARE_DIVISOR, HandlerQueue, HandlerState};
use chinwag_core::id::NodeId;
use chinwag_core::rng::mix;
use chinwag_core::rpc::{CallId, Code, Priority, Status};
use chinwag_core::time::Instant;

use crate::base::runtime::{Alarm, BoxFuture, Runtime};
use crate::base::sync::{WaitList, lock};
use crate::life::guards::Leaving;
use crate::life::state::NodeState;
use crate::link::stream_halves::End;
use crate::message::answer::Answer;
use crate::serve::context::{Caller, InboundRequest};
use crate::serve::registry::{About, RegisteredMethod};
use crate::shared::SharedRef;

/// The minimum number of bytes charged for a waiting call. Any pending handler is charged the same
/// amount against `held_max`.
const WAITING_LEN_MIN: usize = 16 * 1024;

/// The queue that all methods of one service share, and the wakers of its waiting calls.
pub(crate) struct HandlerLimit {
    queue: Mutex<HandlerQueue>,
    /// The wakers of the waiting calls, keyed by `CallId::slot`.
    waiting: WaitList,
    /// The bytes of the waiting calls.
    waiting_len: AtomicUsize,
    /// The same for the holders of guests' certificates, whose calls are not in `waiting_len`.
    guest_waiting_len: AtomicUsize,
    /// The number of calls that have stopped waiting. Mailboxes read it to detect progress.
    pub(super) decided: AtomicU64,
}

/// A call's or message's permit from a [`HandlerLimit`], which may still be waiting to be granted.
/// Dropping it lets the next handler run.
pub(super) struct HandlerPermit {
    limit: Arc<HandlerLimit>,
    runtime: Arc<dyn Runtime>,
    call: CallId,
    is_finished: bool,
}

/// A method of a service with `handlers_max`. Its calls wait in `limit` until a handler may start.
pub(super) struct Limited {
    pub(super) method: Arc<dyn RegisteredMethod>,
    pub(super) limit: Arc<HandlerLimit>,
}

impl HandlerLimit {
    pub(super) fn new(handlers_max: NonZeroUsize) -> Arc<Self> {
        Arc::new(Self {
            queue: Mutex::new(HandlerQueue::new(handlers_max)),
            waiting: WaitList::default(),
            waiting_len: AtomicUsize::new(0),
            guest_waiting_len: AtomicUsize::new(0),
            decided: AtomicU64::new(0),
        })
    }

    /// Queues a call or message of `caller`.
    pub(super) fn join(
        self: &Arc<Self>,
        shared: &SharedRef,
        caller: &Caller,
        method: &str,
        deadline: Option<Instant>,
        priority: Priority,
    ) -> HandlerPermit {
        let runtime = &shared.node.runtime;
        // A guest's certificate may have a member's id, and must not use up that member's turns.
        let peer =
            if caller.proof.is_confined() { NodeId::new(mix(!caller.id.get())) } else { caller.id };
        let rtt = shared.view.members().get(peer).and_then(|member| member.rtt).unwrap_or_default();
        let call = self.change(&**runtime, |queue, now| {
            let timeout = deadline.map(|at| at.since(now));
            queue.join(now, peer, method, timeout, rtt, priority)
        });
        HandlerPermit { limit: self.clone(), runtime: runtime.clone(), call, is_finished: false }
    }

    /// Applies `change` to the queue, and wakes the calls that stop waiting.
    fn change<T>(
        &self,
        runtime: &dyn Runtime,
        change: impl FnOnce(&mut HandlerQueue, Instant) -> T,
    ) -> T {
        let now = runtime.now().mono;
        let mut queue = lock(&self.queue);
        let result = change(&mut queue, now);
        let decided = Vec::from_iter(std::iter::from_fn(|| queue.poll_decided(now)));
        drop(queue);
        self.decided.fetch_add(decided.len() as u64, Relaxed);
        decided.into_iter().for_each(|call| self.waiting.wake(call.slot() as u64));
        result
    }
}

impl HandlerPermit {
    /// Releases the permit of a handler that has returned.
    pub(super) fn finish(mut self) {
        self.is_finished = true;
    }

    pub(super) fn is(&self, state: HandlerState) -> bool {
        lock(&self.limit.queue).state(self.call) == Some(state)
    }

    /// Waits until the handler may run, or the call is refused.
    pub(super) fn decided(&self) -> impl Future<Output = ()> + Unpin {
        poll_fn(|cx| {
            self.limit.waiting.insert(Some(self.call.slot() as u64), cx.waker());
            if self.is(HandlerState::Waiting) { Poll::Pending } else { Poll::Ready(()) }
        })
    }

    /// Waits like [`HandlerPermit::decided`], and also runs the call's timer for the queue. If
    /// the node announces a leave, shortens the call's time to the leave's deadline.
    async fn decided_in_time(&self, node: &NodeState) {
        let limit = &self.limit;
        let runtime = &*self.runtime;
        let call = self.call;
        let mut alarm = Alarm::new(runtime);
        let mut decided = self.decided();
        let mut leaving = Some(Leaving::new(&node.life, Phase::Announced));

        poll_fn(|cx| {
            // The future is dropped once it is ready, so the time is shortened only once.
            let is_announced =
                leaving.take_if(|leaving| Pin::new(leaving).poll(cx).is_ready()).is_some();
            if is_announced && let Some(end) = node.life.leave.deadline() {
                limit.change(runtime, |queue, now| queue.shorten(now, call, end));
            }

            let timeout = lock(&limit.queue).poll_timeout(call);
            if let (Poll::Ready(()), Some(at)) = (alarm.poll(cx, timeout), timeout) {
                lock(&limit.queue).handle_timeout(at, call);
            }

            Pin::new(&mut decided).poll(cx)
        })
        .await;
    }
}

impl Drop for HandlerPermit {
    fn drop(&mut self) {
        // Remove the waker first. Once the call has left the queue, another call may reuse its
        // slot.
        self.limit.waiting.remove(self.call.slot() as u64);
        let leave = if self.is_finished { HandlerQueue::finish } else { HandlerQueue::cancel };
        self.limit.change(&*self.runtime, |queue, now| leave(queue, now, self.call));
    }
}

impl Limited {
    /// Waits until the handler for a call from `caller` may start, or the call is refused.
    /// `body_len` is the size of the request's body in bytes.
    async fn admit(
        &self,
        shared: &SharedRef,
        caller: &Caller,
        request: &InboundRequest,
        body_len: usize,
    ) -> Result<HandlerPermit, Status> {
        let node = &shared.node;
        let &About { service, method, .. } = self.about();
        let refusal = |why| {
            let text =
                format!("{service:?} runs as many handlers as it may (`handlers_max`), {why}");
            // A leaving node refuses with `Unavailable`, so that the caller can try another member
            // without spending its retry budget.
            let is_leaving = node.life.leave.has_reached(Phase::Announced);
            Status::never_ran(if is_leaving { Code::Unavailable } else { Code::Overloaded }, text)
        };

        let permit = self.limit.join(shared, caller, method, request.deadline, request.priority);
        if permit.is(HandlerState::Waiting) {
            // Waiting calls hold their requests in memory, so their bytes are limited.
            let len_max = node.budget.max() / 4;
            let (total, len_max, why) = if caller.proof.is_confined() {
                let why = "and the waiting calls of guests fill their part of `held_max`";
                (&self.limit.guest_waiting_len, len_max / GUEST_SHARE_DIVISOR, why)
            } else {
                (
                    &self.limit.waiting_len,
                    len_max,
                    "and its waiting calls fill a quarter of `held_max`",
                )
            };
            let len = (body_len + request.attachments.bytes_len()).max(WAITING_LEN_MIN);
            let _waiting = DropGuard::new(len, move |len| _ = total.fetch_sub(len, Relaxed));
            if total.fetch_add(len, Relaxed) > len_max {
                return Err(refusal(why));
            }
            permit.decided_in_time(node).await;
        }

        if permit.is(HandlerState::Refused) {
            return Err(refusal("and the call has too little time left to wait any longer"));
        }
        Ok(permit)
    }
}

impl RegisteredMethod for Limited {
    fn begin(
        self: Arc<Self>,
        shared: &SharedRef,
        caller: &Caller,
        request: InboundRequest,
        body: Bytes,
        end: Option<End>,
    ) -> BoxFuture<Answer> {
        if request.is_one_way {
            // A one-way message has already waited for the handler limit, while in its mailbox.
            return self.method.clone().begin(shared, caller, request, body, end);
        }

        let shared = shared.clone();
        let caller = *caller;
        Box::pin(async move {
            let permit = match self.admit(&shared, &caller, &request, body.len()).await {
                Ok(permit) => permit,
                Err(status) => return status.into(),
            };

            let answer = self.method.clone().begin(&shared, &caller, request, body, end).await;
            permit.finish();
            answer
        })
    }

    fn about(&self) -> &About {
        self.method.about()
    }

    fn limit(&self) -> Option<&Arc<HandlerLimit>> {
        Some(&self.limit)
    }
}
