//! [`Response`]: the outcome of a call; and [`HandlerFuture`], which runs a handler to produce one.

use std::cell::Cell;
use std::future::Future;
use std::ops::Deref;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use chinwag_core::rpc::config::ATTACHMENTS_MAX;
use chinwag_core::rpc::{Code, Config, Headers, Status};

use crate::base::caught_panic::record_caught_panic;
use crate::base::partial_outage;
use crate::base::runtime::BoxFuture;
use crate::message::archive::Packed;
use crate::message::attachments::Attachments;

/// The outcome of a call: its body or error status, with its headers and attachments.
#[derive(Debug)]
pub(crate) struct Response<B = Bytes> {
    pub(crate) headers: Headers,
    pub(crate) attachments: Attachments,
    pub(crate) result: Result<B, Status>,
}

/// A handler's response before it is passed to a connection. Its body may still be in a scratch
/// buffer.
pub(crate) type Answer = Response<Packed>;

/// The headers, body and attachments of a successful reply.
pub(crate) struct ReplyParts {
    pub(crate) headers: Headers,
    pub(crate) body: Bytes,
    pub(crate) attachments: Attachments,
}

impl<B> From<Status> for Response<B> {
    fn from(status: Status) -> Self {
        let mut headers = Headers::new();
        // Only a peer can have sent errors that do not fit. The status then goes without them.
        _ = status.add_errors_to(&mut headers);
        Self { headers, attachments: Attachments::NONE, result: Err(status) }
    }
}

impl Answer {
    /// Returns the answer with this node's own `refusal`, and keeps its mark of a partial outage.
    pub(crate) fn of_refusal(refusal: Status) -> Self {
        let has_mark = partial_outage::is_marked(&refusal);
        let mut answer = Self::from(refusal);
        if has_mark {
            partial_outage::mark(&mut answer.headers);
        }
        answer
    }
}

impl<B: Deref<Target = [u8]> + Into<Bytes>> Response<B> {
    /// Returns the `DeadlineExceeded` response for a handler that is dropped at its deadline.
    pub(crate) fn late() -> Self {
        Status::new(Code::DeadlineExceeded, "the deadline passed while the call ran").into()
    }

    /// Applies a connection's size limits to the response of a node's call to itself. Returns the
    /// response, or a `TooLarge` one if it exceeds `limits`.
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

    /// Returns the length of the body plus all attachments, in bytes.
    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.result.as_ref().map_or(0, |body| body.len()) + self.attachments.bytes_len()
    }

    /// Splits a successful response into its parts. For a failure, returns the status with the
    /// response's headers.
    #[inline]
    pub(crate) fn into_parts(self) -> Result<ReplyParts, Status> {
        let Self { headers, attachments, result } = self;
        match result {
            Ok(body) => Ok(ReplyParts { headers, body: body.into(), attachments }),
            Err(status) => Err(status.with_headers(headers)),
        }
    }

    /// Returns the status of a failed call as its caller sees it: with the response's headers,
    /// which carry typed errors.
    pub(crate) fn failure(&self) -> Option<Status> {
        self.result.as_ref().err().map(|status| status.clone().with_headers(self.headers.clone()))
    }

    #[inline]
    pub(crate) fn error(&self) -> Option<Code> {
        self.result.as_ref().err().map(|status| status.code)
    }
}

thread_local! {
    /// The nesting depth that a call gets if it is made on this thread now: 0 outside a handler.
    static DEPTH: Cell<u8> = const { Cell::new(0) };
}

/// Returns the nesting depth for a call made now, through any client: 0 unless a handler is being
/// polled on this thread (docs/protocol.md §5.12.2).
#[inline]
pub(crate) fn depth_here() -> u8 {
    DEPTH.get()
}

/// A wrapper of a handler's future. It turns a panic into an `Internal` status, and sets the
/// nesting depth for the calls that the handler makes.
pub(crate) struct HandlerFuture {
    future: Option<BoxFuture<Answer>>,
    /// The nesting depth of the calls that the handler makes.
    depth: u8,
}

impl HandlerFuture {
    /// Wraps a handler's `future`. `depth` is the nesting depth of the call that it answers.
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

        // Unwind safety: after a panic the future is only dropped, so its broken invariants are
        // never observed. The service must keep its shared state consistent, as with any task that
        // panics.
        let outer_depth = DEPTH.replace(depth);
        let polled = catch_unwind(AssertUnwindSafe(|| future.as_mut().poll(cx)));
        DEPTH.set(outer_depth);

        let response = match polled {
            Ok(Poll::Pending) => return Poll::Pending,
            Ok(Poll::Ready(response)) => response,
            Err(_) => {
                record_caught_panic();
                Status::new(Code::Internal, "the handler panicked").into()
            }
        };
        self.discard();
        Poll::Ready(response)
    }
}

impl HandlerFuture {
    /// Drops the handler's future, and catches a panic in its destructor.
    #[inline(always)]
    fn discard(&mut self) {
        let Some(done) = self.future.take() else { return };
        if catch_unwind(AssertUnwindSafe(|| drop(done))).is_err() {
            record_caught_panic();
            tracing::error!(target: "chinwag::call", "a handler panicked while it was dropped");
        }
    }
}

/// Catches a panic in the handler's destructor. The drop may run in the connection's task, which
/// must keep running.
impl Drop for HandlerFuture {
    #[inline]
    fn drop(&mut self) {
        self.discard();
    }
}

#[cfg(test)]
mod tests {
    use std::panic::{AssertUnwindSafe, catch_unwind};

    use super::*;

    #[test]
    fn a_handler_that_is_given_up_and_panics_while_it_is_dropped_harms_nobody() {
        struct Bomb;
        impl Drop for Bomb {
            fn drop(&mut self) {
                panic!("on purpose");
            }
        }
        let bomb = Bomb;
        let future = HandlerFuture::new(
            Box::pin(async move {
                let _bomb = bomb;
                std::future::pending().await
            }),
            0,
        );
        assert!(catch_unwind(AssertUnwindSafe(|| drop(future))).is_ok());
    }
}
