//! Builds the handler future of a received call, wrapped in its interceptors and its tracing span.

use std::sync::Arc;

use bytes::Bytes;
use tracing::Instrument;

use crate::base::received_buffers::HandlerCharge;
use crate::base::runtime::BoxFuture;
use crate::link::stream_halves::End;
use crate::message::answer::{Answer, HandlerFuture};
use crate::serve::context::{Caller, InboundRequest};
use crate::serve::registry::RegisteredMethod;
use crate::shared::SharedRef;
use crate::stats::counters::Role;
use crate::stats::interceptor::CallInfo;

/// Returns the handler future for a call or a one-way message, without polling it. It includes the
/// interceptors. `end` is the stream of a streaming call. `charge` is that of a peer's large
/// request.
#[inline(always)]
pub(crate) fn begin(
    shared: &SharedRef,
    registered: Arc<dyn RegisteredMethod>,
    caller: &Caller,
    request: InboundRequest,
    body: Bytes,
    end: Option<End>,
    charge: Option<HandlerCharge>,
) -> HandlerFuture {
    let depth = request.depth;

    let handling = if shared.inbound.is_watched(None) {
        boxed_watched(registered, shared, caller, request, body, end)
    } else {
        registered.begin(shared, caller, request, body, end)
    };

    let handling = match charge {
        Some(charge) => charged(shared.clone(), charge, handling),
        None => handling,
    };
    HandlerFuture::new(handling, depth)
}

/// Wraps the handler of a large request, so that the request stays charged until the handler has
/// ended or is dropped (docs/protocol.md §5.12.4).
#[inline(never)]
fn charged(
    shared: SharedRef,
    charge: HandlerCharge,
    handling: BoxFuture<Answer>,
) -> BoxFuture<Answer> {
    Box::pin(async move {
        let mut answer = handling.await;

        // The answer may be a small part of the request, and may have to wait for the socket.
        let buffers = &shared.node.received_buffers;
        if let Ok(body) = &mut answer.result {
            body.prepare_for_queue(buffers);
        }
        buffers.prepare_for_queue(&mut answer.attachments);

        drop(charge);
        answer
    })
}

/// Returns the boxed handler future with its interceptors and span. It takes the same arguments as
/// [`RegisteredMethod::begin`], so that `begin` need not copy them before it chooses between the
/// two.
#[inline(never)]
fn boxed_watched(
    registered: Arc<dyn RegisteredMethod>,
    shared: &SharedRef,
    caller: &Caller,
    request: InboundRequest,
    body: Bytes,
    end: Option<End>,
) -> BoxFuture<Answer> {
    Box::pin(begin_watched(shared.clone(), registered, *caller, request, body, end))
}

/// Runs the inbound interceptors, then the handler in its tracing span, and returns the answer. The
/// interceptors run inside this future so that their panics also become error statuses.
async fn begin_watched(
    shared: SharedRef,
    registered: Arc<dyn RegisteredMethod>,
    caller: Caller,
    mut request: InboundRequest,
    body: Bytes,
    end: Option<End>,
) -> Answer {
    let call = CallInfo {
        role: Role::Inbound,
        service: registered.about().service,
        method: registered.about().method,
        peer: caller.id,
        is_guest: caller.is_guest,
        proof: caller.proof,
        is_one_way: request.is_one_way,
        headers: std::mem::take(&mut request.headers),
        deadline: request.deadline,
    };
    let begun = shared.node.runtime.now().mono;
    let (mut entered, passed) = match shared.inbound.enter(begun, call, None) {
        Ok(entered) => entered,
        Err(status) => return status.into(),
    };

    // The handler sees the headers and the deadline as the interceptors have left them.
    request.headers = passed.headers;
    request.deadline = passed.deadline;
    request.trace = passed.trace.map(Box::new);

    let span = entered.span().clone();
    let response = registered.begin(&shared, &caller, request, body, end).instrument(span).await;
    entered.finish(response.result.as_ref().map(drop), shared.node.runtime.now().mono);
    response
}
