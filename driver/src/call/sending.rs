//! The futures of a unary call: [`Sending`] records the call's statistics, and wraps a
//! [`RemoteCall`] if the peer is another node.
//!
//! Both are written by hand. Nested `async` functions would move the request and the reply at each
//! level, which for a small call costs more than the connection's state machine does.

use std::future::Future;
use std::mem::{forget, replace};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use chinwag_core::rpc::{Code, Status};
use chinwag_core::select::Outstanding;
use chinwag_core::time::{Instant, Now};

use crate::base::limits::CALL_ATTEMPTS_MAX;
use crate::base::observer::{self, Observer};
use crate::call::local::Local;
use crate::call::observed::CallName;
use crate::call::outbound::OutboundRequest;
use crate::call::remote::Streams;
use crate::call::source::Source;
use crate::call::target::Target;
use crate::link::call::Call;
use crate::link::state::Ended;
use crate::message::answer::{ReplyParts, Response};
use crate::stats::meter::{Measured, Meter};

/// An optional callback that runs on each poll of an unanswered call that may be waiting for the
/// peer's capacity. Callers use it to withdraw or detach the call.
pub(crate) type WhileWaiting<'a> = Option<&'a mut (dyn FnMut(&Call, &mut Context<'_>) + Send)>;

type Outcome = Result<ReplyParts, Status>;

/// The future of a unary call, local or remote, which also records the call's statistics. The call
/// starts at the first poll. Dropping the future cancels the call.
pub(crate) struct Sending<'a> {
    target: &'a Target,
    /// The current time and the method's meter, if the caller has just read them.
    known: Option<(Now, &'a Meter)>,
    stage: Stage<'a>,
    /// Whether this future runs inside another `Sending` of the same call. The simulator's observer
    /// has then been asked about the call already.
    is_inner: bool,
}

enum Stage<'a> {
    New(Option<(Source<'a>, WhileWaiting<'a>)>),
    Remote(RemoteCall<'a>, Measured<'a>),
    /// The rest of a call that has interceptors or tracing, waits for a handler on this node, or
    /// must yield before it returns. It is boxed to keep the future small for other calls.
    Boxed(Pin<Box<dyn Future<Output = Outcome> + Send + 'a>>),
}

impl<'a> Sending<'a> {
    #[inline]
    pub(super) fn new(target: &'a Target, source: Source<'a>, waiting: WhileWaiting<'a>) -> Self {
        Self { target, known: None, stage: Stage::New(Some((source, waiting))), is_inner: false }
    }

    /// Saves the call from reading the clock and looking up its `meter`. Poll it at once.
    #[inline]
    pub(super) fn beginning_at(self, now: Now, meter: &'a Meter) -> Self {
        Self { known: Some((now, meter)), ..self }
    }

    /// Starts the call at its first poll. A plain call to another node is queued on its connection
    /// here. Any other call continues as a boxed future, unless it ends at once.
    fn begin(
        &mut self,
        cx: &mut Context<'_>,
        source: Source<'a>,
        waiting: WhileWaiting<'a>,
    ) -> Poll<Outcome> {
        if let Some(observer) = observer::installed()
            && !self.is_inner
            && observer.follows_calls()
        {
            return self.go_on_observed(cx, observer, source, waiting);
        }
        if self.target.holds_back_calls() {
            return self.go_on_when_admitted(cx, source, waiting);
        }

        let target = self.target;
        let request = source.request();
        let node = &*self.target.shared.node;
        let (now, meter) = match self.known {
            Some(known) => known,
            None => (node.runtime.now(), &**target.meter(request)),
        };
        let deadline = target.deadline(now.mono);
        let measured = Measured::begin(meter, &*node.runtime, now.mono);
        measured.sent(request.len());

        // Interceptors and tracing apply to local calls too, so they come first.
        if target.is_watched() {
            let transfer = target.transfer_watched(now, deadline, source.keep(), waiting);
            return self.go_on(cx, async move { finish(target, measured, transfer.await).await });
        }
        if node.is_at(target.peer) {
            return self.go_on_locally(cx, measured, now, source.keep(), deadline);
        }

        let remote = RemoteCall::new(target, now, source, deadline, waiting);
        // The old stage owns nothing. Skipping its drop lets the compiler write the new stage in
        // place.
        forget(replace(&mut self.stage, Stage::Remote(remote, measured)));
        let Stage::Remote(remote, measured) = &mut self.stage else {
            unreachable!("it is set above")
        };

        let Err(status) = remote.place(cx) else { return Poll::Pending };
        measured.end(Some(status.code), node.runtime.now().mono);
        self.end_soon(cx, Err(status))
    }

    #[cold]
    fn go_on_observed(
        &mut self,
        cx: &mut Context<'_>,
        observer: &'static dyn Observer,
        source: Source<'a>,
        waiting: WhileWaiting<'a>,
    ) -> Poll<Outcome> {
        let name = CallName::new(source.request(), Some(self.target.peer));
        let call =
            Self { known: self.known, is_inner: true, ..Self::new(self.target, source, waiting) };
        self.go_on(cx, name.observe(observer, call))
    }

    #[cold]
    fn go_on_when_admitted(
        &mut self,
        cx: &mut Context<'_>,
        source: Source<'a>,
        waiting: WhileWaiting<'a>,
    ) -> Poll<Outcome> {
        let target = self.target;
        self.go_on(cx, async move {
            target.await_admission(Target::holds_back_calls).await?;
            Sending { is_inner: true, ..Sending::new(target, source, waiting) }.await
        })
    }

    #[inline(never)]
    fn go_on_locally(
        &mut self,
        cx: &mut Context<'_>,
        mut measured: Measured<'a>,
        now: Now,
        request: &OutboundRequest,
        deadline: Option<Instant>,
    ) -> Poll<Outcome> {
        let target = self.target;
        match target.call_locally(now, request, deadline) {
            Local::Ended(ended) => self.end_soon(cx, count(&mut measured, ended)),
            Local::Waits(waiting) => {
                self.go_on(cx, async move { finish(target, measured, waiting.await).await })
            }
        }
    }

    /// Returns `outcome`, but yields once first if too many calls have ended without waiting. This
    /// keeps a loop of such calls from blocking the thread.
    #[inline(never)]
    fn end_soon(&mut self, cx: &Context<'_>, outcome: Outcome) -> Poll<Outcome> {
        if self.target.shared.node.quick_calls.poll_extend(cx).is_ready() {
            return Poll::Ready(outcome);
        }
        self.stage = Stage::Boxed(Box::pin(std::future::ready(outcome)));
        Poll::Pending
    }

    #[inline(never)]
    fn go_on(
        &mut self,
        cx: &mut Context<'_>,
        rest: impl Future<Output = Outcome> + Send + 'a,
    ) -> Poll<Outcome> {
        self.stage = Stage::Boxed(Box::pin(rest));
        Pin::new(self).poll(cx)
    }
}

/// Records the end of a call that has interceptors or tracing, or goes to this node, and returns
/// its outcome. After a failed or local call, yields now and then so that a loop of them does not
/// block the thread.
async fn finish(target: &Target, mut measured: Measured<'_>, ended: Ended) -> Outcome {
    let outcome = count(&mut measured, ended);
    if outcome.is_err() || target.shared.node.is_at(target.peer) {
        target.shared.node.quick_calls.extend().await;
    }
    outcome
}

/// Records a call's end time, error code and reply size in its method's statistics, and returns its
/// outcome.
#[inline(always)]
fn count(measured: &mut Measured<'_>, (at, response): Ended) -> Outcome {
    measured.end(response.error(), at);
    measured.received(response.len());
    response.into_parts()
}

impl Future for Sending<'_> {
    type Output = Outcome;

    #[cfg_attr(not(debug_assertions), inline)]
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Outcome> {
        match &mut self.stage {
            Stage::New(parts) => {
                let (source, waiting) = parts.take().expect("the first poll ends this stage");
                self.begin(cx, source, waiting)
            }
            Stage::Remote(remote, measured) => {
                match count(measured, ready!(Pin::new(remote).poll(cx))) {
                    Ok(reply) => Poll::Ready(Ok(reply)),
                    Err(status) => self.end_soon(cx, Err(status)),
                }
            }
            Stage::Boxed(rest) => rest.as_mut().poll(cx),
        }
    }
}

/// The future of a unary call to another node. If the connection ends and no handler can have run,
/// it retries on a new connection, up to `CALL_ATTEMPTS_MAX` times.
pub(super) struct RemoteCall<'a> {
    target: &'a Target,
    source: Source<'a>,
    deadline: Option<Instant>,
    waiting: WhileWaiting<'a>,
    /// The time at which the latest attempt began.
    now: Now,
    /// The handle of the current attempt on its connection. `None` until the first poll.
    call: Option<Call>,
    /// The number of times that the call was repeated on another connection.
    turned_away: usize,
    _outstanding: Option<Outstanding>,
}

impl<'a> RemoteCall<'a> {
    #[inline]
    pub(super) fn new(
        target: &'a Target,
        now: Now,
        source: Source<'a>,
        deadline: Option<Instant>,
        waiting: WhileWaiting<'a>,
    ) -> Self {
        let _outstanding = target.shared.view.outstanding(target.peer);
        Self { target, source, deadline, waiting, now, call: None, turned_away: 0, _outstanding }
    }

    /// Queues the call on a connection, which wakes the task of `cx` when the call ends. Then
    /// releases the request's body if it can be encoded again.
    #[inline(always)]
    fn place(&mut self, cx: &mut Context<'_>) -> Result<(), Status> {
        let Self { target, now, deadline, .. } = *self;
        let request = self.source.request();
        let call = target.place(now, request, deadline, Streams::NONE, Some(cx.waker()))?;
        self.call = Some(call);
        self.source.release();
        self.wait(cx);
        Ok(())
    }

    #[inline]
    fn wait(&mut self, cx: &mut Context<'_>) {
        if let (Some(waiting), Some(call)) = (&mut self.waiting, &self.call)
            && call.may_wait
        {
            waiting(call, cx);
        }
    }

    #[inline(never)]
    fn attempt(&mut self, cx: &mut Context<'_>) -> Poll<Ended> {
        match self.source.restore().and_then(|()| self.place(cx)) {
            Ok(()) => Poll::Pending,
            Err(status) => Poll::Ready(self.target.failed(status)),
        }
    }

    /// Handles a failed attempt. Retries on a new connection if the old one was closing or broken,
    /// or the peer has restarted, provided that no handler can have run and retries remain.
    /// Otherwise returns the call's error.
    #[cold]
    fn attempt_failed(&mut self, cx: &mut Context<'_>, (at, response): Ended) -> Poll<Ended> {
        let (Some(call), Err(status)) = (self.call.take(), &response.result) else {
            return Poll::Ready((at, response));
        };

        if self.turned_away < CALL_ATTEMPTS_MAX && self.is_turned_away(&call, status) {
            self.turned_away += 1;
            self.now = self.target.shared.node.runtime.now();
            let attempt = self.attempt(cx);
            // If the old connection ended without either side going away, the call survives a
            // failed dial (docs/protocol.md §5.9.8).
            if let Some(repeated) = &self.call
                && !call.link().is_leaving()
            {
                repeated.outlast_dials();
            }
            return attempt;
        }

        // The call was queued before the peer's hello announced its size limits. Build an error
        // that names the exceeded limit.
        if status.code == Code::TooLarge && status.never_sent() {
            let failed = self.source.restore().err();
            let too_large = || self.target.too_large(call.link(), self.source.request());
            return Poll::Ready((at, failed.unwrap_or_else(too_large).into()));
        }
        Poll::Ready((at, response))
    }

    /// Returns whether `call`, which has failed with `status`, has certainly not run, and another
    /// connection might accept it.
    fn is_turned_away(&self, call: &Call, status: &Status) -> bool {
        let Target { shared, peer, .. } = self.target;
        match status.code {
            // This connection is closing, or broke before the request was sent.
            Code::Unavailable | Code::ConnectionLost => {
                !status.may_have_run() && (call.link().is_leaving() || call.link().has_broken())
            }
            // The call waited for a peer process that has ended, and the peer has restarted.
            Code::PeerGone => status.never_sent() && shared.view.members().get(*peer).is_some(),
            _ => false,
        }
    }
}

impl Future for RemoteCall<'_> {
    type Output = Ended;

    #[inline(always)]
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Ended> {
        let Some(call) = &mut self.call else { return self.attempt(cx) };
        match Pin::new(call).poll(cx) {
            Poll::Ready(ended @ (_, Response { result: Ok(_), .. })) => Poll::Ready(ended),
            Poll::Ready(ended) => self.attempt_failed(cx, ended),
            Poll::Pending => {
                self.wait(cx);
                Poll::Pending
            }
        }
    }
}
