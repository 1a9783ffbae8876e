//! [`StreamCall`]: the caller's side of a streaming call.

use std::fmt;
use std::future::poll_fn;
use std::mem;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Waker, ready};

use bytes::Bytes;
use chinwag_core::rpc::{Code, Shape, Status};
use chinwag_core::select::Outstanding;
use chinwag_core::time::Instant;

use crate::base::runtime::BoxFuture;
use crate::base::sync::lock;
use crate::call::balanced::Asked;
use crate::call::observed::CallName;
use crate::call::options::Timeout;
use crate::call::outbound::OutboundRequest;
use crate::call::remote::Streams;
use crate::call::reply::Reply;
use crate::call::subscription::Subscription;
use crate::call::target::Target;
use crate::life::node_runtime::{JoinHandle, NodeRuntime};
use crate::link::call::Call;
use crate::link::local::{LocalCall, LocalEnd};
use crate::link::replaced::Replaced;
use crate::link::state::ports::Port;
use crate::link::stream_halves::{Chunk, DeadlineOrigin, End, Incoming, Outgoing};
use crate::link::streams::RemoteEnd;
use crate::link::subscriptions::{KeyRoute, OpenSubscription};
use crate::message::answer::Response;
use crate::message::method::{Method, Raw, Received, Streaming};
use crate::shared::SharedRef;
use crate::stats::interceptor::Entered;
use crate::stats::meter::{Measured, Meter};

/// The caller's side of a streaming call, in which caller and handler can send chunks; see
/// [`Client::open`](crate::Client::open). Dropping it cancels the call.
///
/// It is a [`Stream`](futures_core::Stream) of the handler's chunks.
///
/// After a short partition, a stream resumes within 2 s if both ends run on Linux 6.15 or later.
/// Elsewhere, TCP's backoff can double the outage.
pub struct StreamCall<M: Streaming> {
    // Declared first so that it is dropped first. The reader then cancels the call, because it
    // knows whether the call has already ended.
    reader: CallReader<M>,
    pub(super) outgoing: Outgoing<M::In>,
}

impl<M: Streaming> StreamCall<M> {
    /// Sends a chunk, as [`Outgoing::send`].
    ///
    /// # Errors
    /// As [`Outgoing::send`].
    pub async fn send(&mut self, chunk: &M::In) -> Result<(), Status> {
        self.outgoing.send(chunk).await
    }

    /// Sends a chunk with `attachments` (raw bytes), as [`Outgoing::send_with`].
    ///
    /// # Errors
    /// As [`Outgoing::send`].
    pub async fn send_with(&mut self, chunk: &M::In, attachments: &[Bytes]) -> Result<(), Status> {
        self.outgoing.send_with(chunk, attachments).await
    }

    /// Tells the handler that the caller sends no more chunks, as [`Outgoing::finish`].
    pub fn finish(&mut self) {
        self.outgoing.finish();
    }

    /// Returns the handler's next chunk, as [`Incoming::next`].
    pub async fn next(&mut self) -> Option<Result<Received<M::Out>, Status>> {
        self.reader.next().await
    }

    /// Returns the handler's next chunk with its attachments, as [`Incoming::next_with`].
    pub async fn next_with(&mut self) -> Option<Result<Chunk<M::Out>, Status>> {
        self.reader.next_with().await
    }

    /// Ends the caller's stream of chunks, and waits for the handler's reply. Unread chunks are
    /// dropped.
    ///
    /// # Errors
    /// As [`Client::call`](crate::Client::call).
    pub async fn reply(mut self) -> Result<Reply<M>, Status> {
        self.outgoing.finish();
        self.reader.reply().await
    }

    /// Waits until the stream's connection takes no new calls: it has been replaced, as after a new
    /// key or certificate, or it is closing or has ended.
    ///
    /// The stream continues after a replacement, but breaks once the old key is removed. To keep a
    /// long-lived stream, end it cleanly when this future completes, and open another. Call this
    /// method after the first chunk has arrived, because a call that has not begun moves to the new
    /// connection by itself. For a node's call to itself, the future never completes.
    pub fn replaced(&self) -> Replaced {
        self.reader.replaced()
    }

    /// Splits the call into its sending and receiving halves, so that two tasks can use them.
    /// Dropping the reader cancels the call, and so does dropping the sending half before it has
    /// finished.
    pub fn split(self) -> (Outgoing<M::In>, CallReader<M>) {
        (self.outgoing, self.reader)
    }

    /// Enables failover: if the member refuses the call before a handler runs, the call continues
    /// as the new call that `reopen` returns.
    pub(super) fn when_refused(
        self,
        reopen: impl FnOnce(Status) -> Reopening<M> + Send + 'static,
    ) -> Self {
        self.reopen_when(is_refusal, reopen)
    }
}

/// The methods of a [`StreamCall`] that only extensions need.
pub trait StreamCallExt: Sized {
    /// Enables failover: if the call fails before its first chunk, with a status for which
    /// `is_refusal` holds, it continues as the new call that `reopen` returns. Use it only if the
    /// caller sends no chunks, because they would be lost.
    #[must_use]
    fn reopen_when(
        self,
        is_refusal: fn(&Status) -> bool,
        reopen: impl FnOnce(Status) -> BoxFuture<Result<Self, Status>> + Send + 'static,
    ) -> Self;

    /// Cancels the call with the status that `end` returns, even if its caller is not reading.
    /// `end` runs in a task of the node, and is dropped with the call's reader.
    #[must_use]
    fn end_when(self, end: BoxFuture<Status>) -> Self;
}

impl<M: Streaming> StreamCallExt for StreamCall<M> {
    fn reopen_when(
        self,
        is_refusal: fn(&Status) -> bool,
        reopen: impl FnOnce(Status) -> Reopening<M> + Send + 'static,
    ) -> Self {
        debug_assert!(!M::SHAPE.streams_in);
        *lock(&self.reader.failover) = Failover::Ready(is_refusal, Box::new(reopen));
        self
    }

    fn end_when(mut self, end: BoxFuture<Status>) -> Self {
        let call = self.reader.incoming.end().twin();
        let runtime = NodeRuntime::new(&self.reader.answer.shared.node.tasks);
        let task = runtime.spawn(async move {
            let status = end.await;
            call.cancel(status);
        });

        self.reader.canceller = Some(Canceller(task));
        self
    }
}

/// The task of [`StreamCallExt::end_when`]. Dropping it ends the task.
struct Canceller(JoinHandle<()>);

impl Drop for Canceller {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl<M: Streaming<In = Raw>> StreamCall<M> {
    /// Sends `bytes` of any length as chunks, as [`Outgoing::send_all`].
    ///
    /// # Errors
    /// As [`Outgoing::send`].
    pub async fn send_all(&mut self, bytes: impl Into<Bytes>) -> Result<(), Status> {
        self.outgoing.send_all(bytes).await
    }
}

impl<M: Streaming> futures_core::Stream for StreamCall<M> {
    type Item = Result<Received<M::Out>, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        Pin::new(&mut self.reader).poll_next(cx)
    }
}

/// The receiving half of a [`StreamCall`]: the handler's chunks and its final reply. Dropping it
/// cancels the call.
pub struct CallReader<M: Streaming> {
    incoming: Incoming<M::Out>,
    answer: Pending,
    /// The state of moving the call to another member after a refusal. The mutex only keeps the
    /// reader `Sync`.
    failover: Mutex<Failover<M>>,
    /// `None` unless the call is a subscription.
    subscription: Option<Subscription>,
    canceller: Option<Canceller>,
}

type Reopening<M> = BoxFuture<Result<StreamCall<M>, Status>>;

/// The progress of reopening a streaming call on another member, after the first member has refused
/// it.
#[derive(Default)]
enum Failover<M: Streaming> {
    #[default]
    None,
    /// The test for a refusal, and the function that reopens the call after one.
    Ready(fn(&Status) -> bool, Box<dyn FnOnce(Status) -> Reopening<M> + Send>),
    Reopening(Reopening<M>),
    /// The final error of the call, after no member accepted it.
    Failed(Status),
}

impl<M: Streaming> CallReader<M> {
    /// Returns the next chunk, like [`Incoming::next`].
    pub async fn next(&mut self) -> Option<Result<Received<M::Out>, Status>> {
        self.next_with().await.map(|chunk| chunk.map(|chunk| chunk.body))
    }

    /// Returns the next chunk with its attachments, like [`Incoming::next_with`].
    pub async fn next_with(&mut self) -> Option<Result<Chunk<M::Out>, Status>> {
        poll_fn(|cx| self.poll_chunk(cx)).await
    }

    /// Waits until the stream's connection takes no new calls, as [`StreamCall::replaced`].
    pub fn replaced(&self) -> Replaced {
        self.incoming.replaced()
    }

    /// Waits for the handler's reply. Unread chunks are dropped.
    ///
    /// # Errors
    /// As [`Client::call`](crate::Client::call).
    pub async fn reply(mut self) -> Result<Reply<M>, Status> {
        // Read until the first chunk or the end of the stream, after which the call can no longer
        // move to another member.
        while matches!(self.failover(), Failover::Ready(..) | Failover::Reopening(_)) {
            self.next_with().await;
        }
        let refusal = match self.failover() {
            Failover::Failed(status) => Some(status.clone()),
            _ => None,
        };

        let Self { incoming, mut answer, subscription, canceller: _canceller, .. } = self;
        let deadline = incoming.deadline;
        drop(incoming);
        let parts = match refusal {
            Some(status) => Err(status),
            None => answer.end().await.into_parts().map_err(|status| deadline.explain(status)),
        };

        if let Some(subscription) = subscription {
            // The box keeps the future of other streams small.
            Box::pin(subscription.delay()).await;
        }

        Reply::receive(parts?)
    }

    /// Polls for the next chunk. Delays the end of a subscription that has only just begun.
    fn poll_chunk(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Chunk<M::Out>, Status>>> {
        loop {
            if let Some(subscription) = &mut self.subscription
                && let Some(end) = ready!(subscription.poll_end(cx))
            {
                return Poll::Ready(end.err().map(Err));
            }

            match (ready!(self.poll_with_failover(cx)), &mut self.subscription) {
                (Some(Err(status)), Some(subscription)) => subscription.hold_end(Err(status)),
                (None, Some(subscription)) => subscription.hold_end(Ok(())),
                (next, _) => return Poll::Ready(next),
            }
        }
    }

    /// Polls for the next chunk. If the member has refused a call with failover, first reopens the
    /// call on another member.
    fn poll_with_failover(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Chunk<M::Out>, Status>>> {
        loop {
            if let Failover::Reopening(reopening) = self.failover() {
                match ready!(reopening.as_mut().poll(cx)) {
                    Ok(call) => *self = call.reader,
                    Err(status) => {
                        *self.failover() = Failover::Failed(status.clone());
                        return Poll::Ready(Some(Err(status)));
                    }
                }
            }

            let next = ready!(self.incoming.poll_chunk(cx));
            // Taking the state ends the failover: only the first item of a stream can be a refusal.
            match (next, mem::take(self.failover())) {
                (Some(Err(status)), Failover::Ready(is_refusal, reopen)) if is_refusal(&status) => {
                    let at = self.answer.shared.node.runtime.now().mono;
                    self.answer.ended(at, &status.clone().into());
                    *self.failover() = Failover::Reopening(reopen(status));
                }
                // `reply` must still find the final error.
                (next, failed @ Failover::Failed(_)) => {
                    *self.failover() = failed;
                    return Poll::Ready(next);
                }
                (next, _) => return Poll::Ready(next),
            }
        }
    }

    fn failover(&mut self) -> &mut Failover<M> {
        self.failover.get_mut().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<M: Streaming> futures_core::Stream for CallReader<M> {
    type Item = Result<Received<M::Out>, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.poll_chunk(cx).map(|next| next.map(|chunk| chunk.map(|chunk| chunk.body)))
    }
}

/// Returns whether `status` shows that the call ended before its handler ran. `SchemaMismatch` does
/// not count, because a malformed chunk has that code too.
fn is_refusal(status: &Status) -> bool {
    !status.may_have_run() && status.code != Code::SchemaMismatch
}

/// The awaited reply of an open streaming call, with the statistics, interceptors and span to
/// update when the call ends.
struct Pending {
    shared: SharedRef,
    call: Peer,
    name: CallName,
    meter: Arc<Meter>,
    begun: Instant,
    entered: Option<Entered>,
    has_ended: bool,
    /// The member and the method, if the call is balanced.
    asked: Option<Asked>,
    _outstanding: Option<Outstanding>,
}

enum Peer {
    Remote(Call),
    Local(Arc<LocalCall>),
}

impl Pending {
    async fn end(&mut self) -> Response {
        poll_fn(|cx| self.poll_end(cx)).await
    }

    fn poll_end(&mut self, cx: &mut Context<'_>) -> Poll<Response> {
        let (at, response) = ready!(match &mut self.call {
            Peer::Remote(call) => Pin::new(call).poll(cx),
            Peer::Local(call) => call.poll_ended(cx),
        });
        if let Err(status) = &response.result {
            self.name.report_failure(status);
        }
        self.ended(at, &response);
        Poll::Ready(response)
    }

    fn ended(&mut self, at: Instant, response: &Response) {
        self.has_ended = true;
        self.meter.received(response.len());
        self.meter.end(response.error(), at.since(self.begun));
        if let Some(asked) = self.asked {
            asked.note(&self.shared, response.result.as_ref().err());
        }
        if let Some(entered) = &mut self.entered {
            entered.finish(response.result.as_ref().map(drop), at);
        }
    }
}

/// Cancels a call to this node, and records an unread answer, or else `Cancelled`. A remote call is
/// cancelled by the drop of its [`Call`].
impl Drop for Pending {
    fn drop(&mut self) {
        let cx = &mut Context::from_waker(Waker::noop());
        let is_open = !self.has_ended && self.poll_end(cx).is_pending();
        if let Peer::Local(call) = &self.call {
            call.give_up();
        }
        if is_open {
            let at = self.shared.node.runtime.now().mono;
            self.ended(at, &Status::new(Code::Cancelled, "").into());
        }
    }
}

/// Opens a streaming call of `M` to the peer of `target`, which may be this node. Runs the outbound
/// interceptors first, and does not wait for the peer. `key` is that of a subscription by key.
pub(crate) fn open<M: Streaming>(
    target: &Target,
    request: OutboundRequest,
    key: Option<KeyRoute>,
) -> Result<StreamCall<M>, Status> {
    let OutboundRequest { service, method, .. } = request;
    let member = target.peer;
    // The view is read first, because the member may leave as soon as it has the request.
    let view = M::IS_SUBSCRIPTION.then(|| target.shared.view.members());

    let (answer, end, origin) = begin(target, request, M::SHAPE, M::CHUNK_LEN_MAX)?;
    let subscription = view.map(|view| {
        let end = end.twin();
        let epoch = view.get(member).map(|member| member.epoch);
        let opened_at = answer.begun;
        let open = OpenSubscription { end, service, method, member, epoch, opened_at, key };
        Subscription::new(target, open)
    });

    let mut incoming = Incoming::new(end.twin(), answer.meter.clone());
    let mut outgoing =
        Outgoing::new(end, answer.meter.clone(), true, M::__check_in(), M::CHUNK_LEN_MAX);
    incoming.deadline = origin;
    outgoing.deadline = origin;
    let failover = Mutex::default();
    let reader = CallReader { incoming, answer, failover, subscription, canceller: None };
    Ok(StreamCall { reader, outgoing })
}

/// The part of [`open`] that is the same for all methods.
fn begin(
    target: &Target,
    mut request: OutboundRequest,
    shape: Shape,
    chunk_len_max: u32,
) -> Result<(Pending, End, DeadlineOrigin), Status> {
    let shared = &target.shared;
    request.prepare_for_queue(shared);

    let begun = shared.node.runtime.now();
    let deadline = target.deadline(begun.mono);
    let meter = target.meter(&request).clone();
    let (mut entered, deadline) = target.enter(begun.mono, &mut request, deadline, false)?;
    let mut measured = Measured::begin(&meter, &*shared.node.runtime, begun.mono);
    meter.sent(request.len());

    let opened = if shared.node.is_at(target.peer) {
        open_locally(target, &request, deadline, shape, chunk_len_max)
    } else {
        open_remotely(target, &request, deadline, shape, chunk_len_max)
    };

    // Only balanced calls record which members lack a method (docs/protocol.md §5.5.8).
    let OutboundRequest { service, method, .. } = request;
    let asked = Asked { member: target.peer, service, method, at: begun.mono };
    let asked = target.is_balanced.then_some(asked);
    let name = CallName::new(&request, Some(target.peer));
    let (call, end, outstanding) = match opened {
        Ok(opened) => opened,
        Err(status) => {
            // There is no `Pending` yet that would record the end of the call.
            name.report_failure(&status);
            if let Some(asked) = asked {
                asked.note(shared, Some(&status));
            }
            let at = shared.node.runtime.now().mono;
            measured.end(Some(status.code), at);
            if let Some(entered) = &mut entered {
                entered.finish(Err(&status), at);
            }
            return Err(status);
        }
    };

    let answer = Pending {
        shared: shared.clone(),
        call,
        name,
        meter: meter.clone(),
        begun: measured.go_on(),
        entered,
        has_ended: false,
        asked,
        _outstanding: outstanding,
    };

    // The origin lets the error of a timeout say that the node's default has ended the stream.
    let is_default = matches!(target.options.timeout, Timeout::NodeDefault)
        && deadline == Some(begun.mono + shared.call_timeout);
    let origin = if is_default { DeadlineOrigin::NodeDefault } else { DeadlineOrigin::Other };
    Ok((answer, end, origin))
}

type Opened = (Peer, End, Option<Outstanding>);

fn open_remotely(
    target: &Target,
    request: &OutboundRequest,
    deadline: Option<Instant>,
    shape: Shape,
    chunk_len_max: u32,
) -> Result<Opened, Status> {
    let is_download = shape.streams_out && !shape.streams_in && deadline.is_none();
    let now = target.shared.node.runtime.now();
    let port = Arc::new(if is_download { Port::of_download(now.mono) } else { Port::default() });
    let outstanding = target.shared.view.outstanding(target.peer);
    let streams = Streams { shape, chunk_len_max, port: Some(&port) };
    let call = target.place(now, request, deadline, streams, None)?;
    let end = RemoteEnd::of_call(&call, port);
    Ok((Peer::Remote(call), End::Remote(end), outstanding))
}

fn open_locally(
    target: &Target,
    request: &OutboundRequest,
    deadline: Option<Instant>,
    shape: Shape,
    chunk_len_max: u32,
) -> Result<Opened, Status> {
    let shared = &target.shared;
    let call = LocalCall::new(&shared.node, chunk_len_max);
    let theirs = LocalEnd { call: call.clone(), is_caller: false };
    let now = shared.node.runtime.now();
    let handler =
        target.begin_locally(now, request, deadline, (shape, Some(End::Local(theirs))))?;
    call.spawn(handler, deadline);
    let ours = LocalEnd { call: call.clone(), is_caller: true };
    Ok((Peer::Local(call), End::Local(ours), None))
}

impl<M: Streaming> fmt::Debug for StreamCall<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StreamCall").field("method", &<M as Method>::NAME).finish_non_exhaustive()
    }
}

impl<M: Streaming> fmt::Debug for CallReader<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CallReader").field("method", &<M as Method>::NAME).finish_non_exhaustive()
    }
}
