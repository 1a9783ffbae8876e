//! [`LocalCall`]: a call from a node to itself that does not finish at once. It uses no connection,
//! but has the same handler and semantics as a remote call.
//!
//! Sending such a call through a connection would nearly double its cost.

use std::cell::Cell;
use std::future::Future;
use std::mem::DropGuard;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use chinwag_core::rpc::config::ATTACHMENTS_MAX;
use chinwag_core::rpc::{Code, Held, Status};
use chinwag_core::time::Instant;

use crate::base::limits::NESTED_IN_PLACE_MAX;
use crate::base::pipe::{Arrival, Pipe, too_large};
use crate::base::received_buffers::ReceivedBuffers;
use crate::base::runtime::Alarm;
use crate::base::sync::{TaskWaker, lock};
use crate::life::owned_task::OwnedTask;
use crate::life::state::NodeState;
use crate::life::unfinished::Work;
use crate::link::state::Ended;
use crate::message::answer::{HandlerFuture, Response};
use crate::stats::meter::Meter;

/// The state of a call from a node to itself. The caller, the handler's task and the halves of its
/// streams share it.
pub(crate) struct LocalCall {
    node: Arc<NodeState>,
    to_callee: Pipe,
    to_caller: Pipe,
    /// The maximum size of one chunk, in bytes.
    chunk_len_max: usize,
    /// The maximum bytes of unread chunks in each direction before the sender has to wait.
    window: usize,
    task_waker: TaskWaker,
    ending: Mutex<Ending>,
}

/// The handler of a call from this node to itself, before it has a task.
pub(crate) struct LocalHandler {
    pub(crate) future: HandlerFuture,
    pub(crate) meter: Arc<Meter>,
    /// Whether the handler is expected to be slow, and so must start in its own task. Polling it
    /// inline could block a connection's task, in which the caller may be running.
    pub(crate) is_long: bool,
    pub(crate) awaited: Awaited,
}

/// The way in which a leave waits for the handler of a call from this node to itself.
#[derive(Clone, Copy)]
pub(crate) enum Awaited {
    No,
    AsCall,
    AsStream,
}

#[derive(Default)]
struct Ending {
    /// The time and the response with which the call ended, until the caller takes them.
    ended: Option<Ended>,
    /// Whether the call has ended. It stays `true` after the caller has taken `ended`.
    is_over: bool,
    waker: Option<Waker>,
}

impl LocalCall {
    pub(crate) fn new(node: &Arc<NodeState>, chunk_len_max: u32) -> Arc<Self> {
        let window = usize::try_from(node.rpc.stream_window).unwrap_or(usize::MAX);
        Arc::new(Self {
            node: node.clone(),
            to_callee: Pipe::default(),
            to_caller: Pipe::default(),
            chunk_len_max: usize::try_from(chunk_len_max).unwrap_or(usize::MAX),
            window,
            task_waker: TaskWaker::default(),
            ending: Mutex::default(),
        })
    }

    pub(super) fn received_buffers(&self) -> &ReceivedBuffers {
        &self.node.received_buffers
    }

    /// Counts the call in its meter, and runs `handler` in a new task until it finishes, its
    /// deadline passes, or the caller gives up.
    pub(crate) fn spawn(self: &Arc<Self>, handler: LocalHandler, deadline: Option<Instant>) {
        handler.meter.arrived(0);
        let begun = self.node.runtime.now().mono;
        self.go_on(handler, deadline, begun);
    }

    /// Runs `handler` in a new task, like `spawn`, for a call that started at `begun` and is
    /// already counted in its meter.
    pub(crate) fn go_on(
        self: &Arc<Self>,
        handler: LocalHandler,
        deadline: Option<Instant>,
        begun: Instant,
    ) {
        let LocalHandler { future, meter, awaited, .. } = handler;
        let alarm = Alarm::new(&*self.node.runtime);
        let call = self.clone();
        let answer = Some(future);
        let _work = match awaited {
            Awaited::No => None,
            Awaited::AsCall => Some(self.node.own_calls.begin()),
            Awaited::AsStream => Some(self.node.own_streams.begin()),
        };
        let task = LocalTask { call, answer, meter, deadline, begun, alarm, _work };
        OwnedTask::spawn(&self.node, Box::pin(task));
    }

    /// Takes the call's outcome, or registers the waker if the call has not ended.
    pub(crate) fn poll_ended(&self, cx: &mut Context<'_>) -> Poll<Ended> {
        let waker = cx.waker().clone();
        let _replaced = {
            let mut ending = lock(&self.ending);
            match ending.ended.take() {
                Some(ended) => return Poll::Ready(ended),
                None => ending.waker.replace(waker),
            }
        };
        Poll::Pending
    }

    /// Ends the call as `Cancelled`, and wakes its task to drop the handler. Used when the caller
    /// drops its future or an unfinished stream.
    pub(crate) fn give_up(&self) {
        self.cancel(Status::new(Code::Cancelled, "the caller gave up"));
    }

    /// Ends the call with `status` if it is still open, and wakes its task to drop the handler.
    pub(super) fn cancel(&self, status: Status) {
        let at = self.node.runtime.now().mono;
        self.end((at, status.into()));
        self.task_waker.wake();
    }

    /// Stores the call's outcome, ends both stream directions, and wakes their waiters. Does
    /// nothing if the call has already ended.
    fn end(&self, ended: Ended) {
        let mut wakers = Vec::new();
        let (_, response) = &ended;
        let status = response.failure();

        // A second outcome is dropped after unlocking, because its drop can run user code.
        let mut ended = Some(ended);
        {
            let mut ending = lock(&self.ending);
            if std::mem::replace(&mut ending.is_over, true) {
                return;
            }
            ending.ended = ended.take();
            wakers.extend(ending.waker.take());
        }

        // Even a success cuts an unfinished upload short. `end_upload` records that, so the reader
        // does not mistake it for the end of the caller's chunks.
        self.to_callee.end_upload(status.as_ref(), &mut wakers);
        self.to_caller.end(status.as_ref(), &mut wakers);
        wakers.into_iter().for_each(Waker::wake);
    }
}

/// The future of a node's call to itself, without streams. Dropping it cancels the call.
pub(crate) struct Waiting(pub(crate) Arc<LocalCall>);

impl Future for Waiting {
    type Output = Ended;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Ended> {
        self.0.poll_ended(cx)
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        self.0.give_up();
    }
}

thread_local! {
    /// The nesting depth of the local handlers that this thread is polling inline in their callers.
    static NESTED: Cell<u8> = const { Cell::new(0) };
}

/// Counts one local handler as polled inline, on its caller's stack, until the returned guard is
/// dropped. Returns `None` at `NESTED_IN_PLACE_MAX` levels, where the handler must be spawned as a
/// task instead. So calls can nest to any depth without overflowing the stack.
pub(crate) fn enter_in_place() -> Option<impl Drop> {
    let depth = NESTED.get();
    if depth >= NESTED_IN_PLACE_MAX {
        return None;
    }

    NESTED.set(depth + 1);
    Some(DropGuard::new((), |()| NESTED.set(NESTED.get() - 1)))
}

struct LocalTask {
    call: Arc<LocalCall>,
    answer: Option<HandlerFuture>,
    meter: Arc<Meter>,
    deadline: Option<Instant>,
    begun: Instant,
    alarm: Alarm,
    _work: Option<Work>,
}

impl Future for LocalTask {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let this = &mut *self;
        this.call.task_waker.begin(cx.waker());
        let Some(answer) = &mut this.answer else { return Poll::Ready(()) };
        // The caller has given up. Ending this task drops the handler.
        if lock(&this.call.ending).is_over {
            return Poll::Ready(());
        }

        let response = if let Poll::Ready(response) = Pin::new(answer).poll(cx) {
            response.within(&this.call.node.rpc)
        } else if this.alarm.poll(cx, this.deadline).is_ready() {
            Response::late()
        } else {
            return Poll::Pending;
        };
        this.finish(response);
        Poll::Ready(())
    }
}

impl LocalTask {
    fn finish(&mut self, response: Response) {
        if self.answer.take().is_some() {
            let at = self.call.node.runtime.now().mono;
            self.meter.sent(response.len());
            self.meter.end(response.error(), at.since(self.begun));
            self.call.end((at, response));
        }
    }
}

/// Ends the call as `Cancelled` if the handler has not finished: the call was cancelled, or the
/// runtime has shut down.
impl Drop for LocalTask {
    fn drop(&mut self) {
        // Not `Unavailable`, which promises that no handler ran. This handler may have started.
        let is_closed = self.call.node.life.is_closed();
        let why = if is_closed { "this node has shut down" } else { "the handler was dropped" };
        self.finish(Status::new(Code::Cancelled, why).into());
    }
}

/// The caller's or the handler's end of a streaming call from a node to itself.
#[derive(Clone)]
pub(crate) struct LocalEnd {
    pub(crate) call: Arc<LocalCall>,
    pub(crate) is_caller: bool,
}

impl LocalEnd {
    pub(crate) fn incoming(&self) -> &Pipe {
        if self.is_caller { &self.call.to_caller } else { &self.call.to_callee }
    }

    fn outgoing(&self) -> &Pipe {
        if self.is_caller { &self.call.to_callee } else { &self.call.to_caller }
    }

    pub(crate) fn poll_send(
        &self,
        cx: &mut Context<'_>,
        body: &Bytes,
        attachments: &[Bytes],
    ) -> Poll<Result<(), Status>> {
        let arrival =
            Arrival { body: body.clone(), attachments: attachments.to_vec(), held: Held::NOTHING };
        let len_max = self.call.chunk_len_max;
        if arrival.len() > len_max || attachments.len() > ATTACHMENTS_MAX {
            return Poll::Ready(Err(too_large(arrival.len(), len_max)));
        }
        let mut arrival = Some(arrival);
        self.outgoing().poll_push(cx, &mut arrival, self.call.window)
    }

    pub(crate) fn finish(&self) {
        let mut wakers = Vec::new();
        self.outgoing().finish(&mut wakers);
        wakers.into_iter().for_each(Waker::wake);
    }
}
