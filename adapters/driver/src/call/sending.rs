//! The futures of a unary call: [`Sending`], which counts it, and [`RemoteCall`] within that.
//!
//! Both are written by hand. Nested `async` functions move the request in and the answer out at
//! each level, which costs a small call more than its connection's machine does.

use std::future::Future;
use std::mem::{forget, replace};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use chinwag_core::rpc::{Code, Status};
use chinwag_core::select::Outstanding;
use chinwag_core::time::{Instant, Now};

use crate::base::limits::CALL_ATTEMPTS_MAX;
use crate::call::source::Source;
use crate::call::target::{Local, OutboundRequest, Streams, Target};
use crate::link::call::Call;
use crate::link::state::Ended;
use crate::message::answer::ReplyParts;
use crate::stats::meter::Measured;

/// What a caller does each time that it polls a call which may wait for room, and is not answered.
pub(crate) type WhileWaiting<'a> = Option<&'a mut (dyn FnMut(&Call, &mut Context<'_>) + Send)>;

type Outcome = Result<ReplyParts, Status>;

/// A call, from its first poll to its outcome. Dropping it cancels the call.
pub(crate) struct Sending<'a> {
    target: &'a Target,
    stage: Stage<'a>,
}

enum Stage<'a> {
    New(Option<(Source<'a>, WhileWaiting<'a>)>),
    Remote(RemoteCall<'a>, Measured<'a>),
    /// A call that is watched, waits for a handler of this node, or yields before it ends. Other
    /// calls do not carry the room for it.
    Boxed(Pin<Box<dyn Future<Output = Outcome> + Send + 'a>>),
}

impl<'a> Sending<'a> {
    #[inline]
    pub(super) fn new(target: &'a Target, source: Source<'a>, waiting: WhileWaiting<'a>) -> Self {
        Self { target, stage: Stage::New(Some((source, waiting))) }
    }

    fn begin(
        &mut self,
        cx: &mut Context<'_>,
        source: Source<'a>,
        waiting: WhileWaiting<'a>,
    ) -> Poll<Outcome> {
        let (target, request, node) = (self.target, source.request(), &*self.target.shared.node);
        let now = node.runtime.now();
        let deadline = target.deadline(now.mono);
        let measured = Measured::begin(target.meter(request), &*node.runtime, now.mono);
        measured.sent(request.len());
        if target.is_watched() {
            let transfer = target.transfer_watched(now, deadline, source.keep(), waiting);
            return self.go_on(cx, async move { finish(target, measured, transfer.await).await });
        }
        if node.is_at(target.peer) {
            return self.go_on_locally(cx, measured, now, source.keep(), deadline);
        }
        let remote = RemoteCall::new(target, now, source, deadline, waiting);
        // The old stage is empty. Without its drop in between, the new one is written in place.
        forget(replace(&mut self.stage, Stage::Remote(remote, measured)));
        let Stage::Remote(remote, measured) = &mut self.stage else {
            unreachable!("it is set above")
        };
        let Err(status) = remote.place(cx) else { return Poll::Pending };
        measured.end(Some(status.code), node.runtime.now().mono);
        self.end_soon(cx, Err(status))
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

    /// Ends with `outcome`, after a yield if too many calls have ended without a wait.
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

/// Ends a call that is watched or goes to this node.
async fn finish(target: &Target, mut measured: Measured<'_>, ended: Ended) -> Outcome {
    let outcome = count(&mut measured, ended);
    if outcome.is_err() || target.shared.node.is_at(target.peer) {
        target.shared.node.quick_calls.extend().await;
    }
    outcome
}

/// Counts the end of a call, and returns its outcome.
#[inline(always)]
fn count(measured: &mut Measured<'_>, (at, response): Ended) -> Outcome {
    measured.end(response.error(), at);
    measured.received(response.len());
    response.into_parts()
}

impl Future for Sending<'_> {
    type Output = Outcome;

    #[inline]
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

/// One call, over as many connections as it takes while it is certain that no handler has seen it.
pub(super) struct RemoteCall<'a> {
    target: &'a Target,
    source: Source<'a>,
    deadline: Option<Instant>,
    waiting: WhileWaiting<'a>,
    /// When the latest attempt began.
    now: Now,
    /// `None` until the first poll.
    call: Option<Call>,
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
        let _outstanding = target.shared.board.outstanding(target.peer);
        Self { target, source, deadline, waiting, now, call: None, turned_away: 0, _outstanding }
    }

    /// Hands the call to a connection, which wakes the task of `cx` at its end.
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

    /// An attempt has failed: makes another one, or ends the call.
    #[cold]
    fn attempt_failed(&mut self, cx: &mut Context<'_>, (at, response): Ended) -> Poll<Ended> {
        let (Some(call), Err(status)) = (self.call.take(), &response.result) else {
            return Poll::Ready((at, response));
        };
        let Target { shared, peer, .. } = self.target;
        // Whether another connection would take a call that has certainly not run.
        let is_turned_away = || match status.code {
            // This connection is going away, or broke before the request had left.
            Code::Unavailable | Code::ConnectionLost => {
                !status.may_have_run() && (call.link().is_leaving() || call.link().has_broken())
            }
            // It waited for a run that is over, and another one is there.
            Code::PeerGone => status.never_sent() && shared.board.members().get(*peer).is_some(),
            _ => false,
        };
        if self.turned_away < CALL_ATTEMPTS_MAX && is_turned_away() {
            self.turned_away += 1;
            self.now = shared.node.runtime.now();
            let attempt = self.attempt(cx);
            if let Some(repeated) = self.call.as_ref().filter(|_| !call.link().is_leaving()) {
                repeated.outlast_dials();
            }
            return attempt;
        }
        // The call was made before the peer's hello, which says what it takes.
        if status.code == Code::TooLarge && status.never_sent() {
            let failed = self.source.restore().err();
            let too_large = || self.target.too_large(call.link(), self.source.request());
            return Poll::Ready((at, failed.unwrap_or_else(too_large).into()));
        }
        Poll::Ready((at, response))
    }
}

impl Future for RemoteCall<'_> {
    type Output = Ended;

    #[inline(always)]
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Ended> {
        let Some(call) = &mut self.call else { return self.attempt(cx) };
        match Pin::new(call).poll(cx) {
            Poll::Ready(ended) if ended.1.result.is_ok() => Poll::Ready(ended),
            Poll::Ready(ended) => self.attempt_failed(cx, ended),
            Poll::Pending => {
                self.wait(cx);
                Poll::Pending
            }
        }
    }
}
