//! The futures of a unary call: [`Sending`], which counts it, and [`RemoteCall`] within that.
//!
//! Both are written by hand. Nested `async` functions move the request in and the answer out at
//! each level, which costs a small call more than its connection's machine does.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use chinwag_core::rpc::{Code, Status};
use chinwag_core::select::Outstanding;
use chinwag_core::time::{Instant, Now};

use crate::base::limits::{CALL_ATTEMPTS_MAX, WORKED_AFTER};
use crate::call::source::Source;
use crate::call::target::{Streams, Target};
use crate::link::handle::{Call, Ended};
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
    /// A call that is watched, goes to this node or has failed. Other calls do not carry the room
    /// for it.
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
            let request = source.keep();
            return self.go_on(cx, async move {
                finish(target, measured, target.call_locally(now, request, deadline).await).await
            });
        }
        self.stage =
            Stage::Remote(RemoteCall::new(target, now, source, deadline, waiting), measured);
        let Stage::Remote(remote, measured) = &mut self.stage else {
            unreachable!("it is set above")
        };
        let Err(status) = remote.place(cx) else { return Poll::Pending };
        measured.end(Some(status.code), node.runtime.now().mono);
        self.fail(cx, status)
    }

    /// Ends with `status`, after a yield if too many calls have ended without a wait.
    #[cold]
    fn fail(&mut self, cx: &mut Context<'_>, status: Status) -> Poll<Outcome> {
        let streak = &self.target.shared.node.quick_calls;
        self.go_on(cx, async move {
            streak.extend().await;
            Err(status)
        })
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

/// Counts the end of a call that is watched or goes to this node.
async fn finish(target: &Target, mut measured: Measured<'_>, (at, response): Ended) -> Outcome {
    measured.end(response.error(), at);
    measured.received(response.len());
    if response.result.is_err() || target.shared.node.is_at(target.peer) {
        target.shared.node.quick_calls.extend().await;
    }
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
                let (at, response) = ready!(Pin::new(remote).poll(cx));
                measured.end(response.error(), at);
                measured.received(response.len());
                match response.into_parts() {
                    Ok(reply) => Poll::Ready(Ok(reply)),
                    Err(status) => self.fail(cx, status),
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
            // The peer refused it because this connection is going away.
            Code::Unavailable => !status.may_have_run() && call.is_leaving(),
            // It waited for a run that is over, and another one is there.
            Code::PeerGone => status.never_sent() && shared.board.members().get(*peer).is_some(),
            _ => false,
        };
        if self.turned_away < CALL_ATTEMPTS_MAX && is_turned_away() {
            // One that has waited for room on a connection that worked is in no loop.
            let has_waited = status.never_sent()
                && call.link().peer().is_some()
                && self.now.mono + WORKED_AFTER <= at;
            self.turned_away += usize::from(!has_waited);
            self.now = shared.node.runtime.now();
            return self.attempt(cx);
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
