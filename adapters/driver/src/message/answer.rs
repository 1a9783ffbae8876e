//! [`Response`]: how a call ended; and [`HandlerFuture`], which produces one.

use std::cell::Cell;
use std::future::Future;
use std::ops::Deref;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use chinwag_core::rpc::config::ATTACHMENTS_MAX;
use chinwag_core::rpc::{Code, Config, Headers, Status};

use crate::base::runtime::BoxFuture;
use crate::message::archive::Packed;
use crate::message::attachments::Attachments;

/// How a call ended, with what travels beside the result.
#[derive(Debug)]
pub(crate) struct Response<B = Bytes> {
    pub(crate) headers: Headers,
    pub(crate) attachments: Attachments,
    pub(crate) result: Result<B, Status>,
}

/// The response of a handler, before a connection has taken it.
pub(crate) type Answer = Response<Packed>;

/// What came back from a call that succeeded.
pub(crate) struct ReplyParts {
    pub(crate) headers: Headers,
    pub(crate) body: Bytes,
    pub(crate) attachments: Attachments,
}

impl<B> From<Status> for Response<B> {
    fn from(status: Status) -> Self {
        let mut headers = Headers::new();
        status.add_errors_to(&mut headers).expect("they fitted into the headers of the status");
        Self { headers, attachments: Attachments::NONE, result: Err(status) }
    }
}

impl<B: Deref<Target = [u8]> + Into<Bytes>> Response<B> {
    /// The end of a handler that is dropped at its deadline.
    pub(crate) fn late() -> Self {
        Status::new(Code::DeadlineExceeded, "the deadline passed while the call ran").into()
    }

    /// Applies a connection's limits to the answer of a node to itself.
    pub(crate) fn within(self, limits: &Config) -> Response {
        let sizes = [
            (self.len(), limits.message_len_max as usize, "bytes"),
            (self.headers.encoded_len(), limits.headers_len_max as usize, "bytes of headers"),
            (self.attachments.len(), ATTACHMENTS_MAX, "attachments"),
        ];
        let Some((len, max, unit)) = sizes.into_iter().find(|(len, max, _)| len > max) else {
            let Self { headers, attachments, result } = self;
            return Response { headers, attachments, result: result.map(B::into) };
        };
        let why = format!("the answer has {len} {unit}, and this node takes at most {max}");
        Status::new(Code::TooLarge, why).having_run().into()
    }

    /// Bytes of the bodies, those beside the answer included.
    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.result.as_ref().map_or(0, |body| body.len()) + self.attachments.bytes_len()
    }

    /// Its parts. A failure keeps the headers in its status.
    #[inline]
    pub(crate) fn into_parts(self) -> Result<ReplyParts, Status> {
        let Self { headers, attachments, result } = self;
        match result {
            Ok(body) => Ok(ReplyParts { headers, body: body.into(), attachments }),
            Err(status) => Err(status.with_headers(headers)),
        }
    }

    #[inline]
    pub(crate) fn error(&self) -> Option<Code> {
        self.result.as_ref().err().map(|status| status.code)
    }
}

thread_local! {
    /// The depth of the calls that are made on this thread now.
    static DEPTH: Cell<u8> = const { Cell::new(0) };
}

/// Returns the depth of a call that is made now, through whichever client: 0 unless a handler is
/// being polled (docs/protocol.md §5.12.2).
#[inline]
pub(crate) fn depth_here() -> u8 {
    DEPTH.get()
}

/// A handler's future. A panic in it becomes a status.
pub(crate) struct HandlerFuture {
    future: Option<BoxFuture<Answer>>,
    /// The depth of the calls that it makes.
    depth: u8,
}

impl HandlerFuture {
    /// `depth` is that of the call which it answers.
    pub(crate) fn new(future: BoxFuture<Answer>, depth: u8) -> Self {
        Self { future: Some(future), depth: depth.saturating_add(1) }
    }
}

impl Future for HandlerFuture {
    type Output = Answer;

    #[inline(always)]
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Answer> {
        let depth = self.depth;
        let Some(future) = &mut self.future else {
            return Poll::Ready(Status::new(Code::Internal, "the handler has ended").into());
        };
        // The future is not touched again after a panic, only dropped: nobody sees a broken
        // invariant of its own. What it shares with others is the service's to keep whole,
        // as it is with any task that panics.
        let around = DEPTH.replace(depth);
        let polled = catch_unwind(AssertUnwindSafe(|| future.as_mut().poll(cx)));
        DEPTH.set(around);
        let response = match polled {
            Ok(Poll::Pending) => return Poll::Pending,
            Ok(Poll::Ready(response)) => response,
            Err(_) => Status::new(Code::Internal, "the handler panicked").into(),
        };
        self.discard();
        Poll::Ready(response)
    }
}

impl HandlerFuture {
    #[inline(always)]
    fn discard(&mut self) {
        let Some(done) = self.future.take() else { return };
        if catch_unwind(AssertUnwindSafe(|| drop(done))).is_err() {
            tracing::error!(target: "chinwag::call", "a handler panicked while it was dropped");
        }
    }
}

/// A handler may also be dropped in the connection's task, which continues after a panic.
impl Drop for HandlerFuture {
    #[inline]
    fn drop(&mut self) {
        self.discard();
    }
}

#[cfg(test)]
mod tests;
