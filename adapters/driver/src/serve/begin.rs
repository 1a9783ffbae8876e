//! Builds the handler future of a received call, wrapped in its interceptors and its tracing span.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;

use bytes::Bytes;
use chinwag_core::time::Instant;
use tracing::Instrument;

use crate::base::runtime::{Alarm, BoxFuture};
use crate::link::stream_halves::End;
use crate::message::answer::{Answer, HandlerFuture};
use crate::serve::context::{Caller, InboundRequest};
use crate::serve::registry::Endpoint;
use crate::serve::shared::SharedRef;
use crate::stats::counters::Role;
use crate::stats::interceptor::CallInfo;

/// Returns the handler future for a call or a one-way message, without polling it. It includes the
/// interceptors, and the deadline of a one-way message. `end` is the stream of a streaming call.
#[inline(always)]
pub(crate) fn begin(
    shared: &SharedRef,
    endpoint: Arc<dyn Endpoint>,
    caller: &Caller,
    request: InboundRequest,
    body: Bytes,
    end: Option<End>,
) -> HandlerFuture {
    // The code that awaits a call's answer enforces its deadline. A one-way message has no such
    // code, so it needs its own timer.
    let own_deadline = request.deadline.filter(|_| request.is_one_way);
    let depth = request.depth;
    let handling = if shared.inbound.is_watched(None) {
        boxed_watched(endpoint, shared, caller, request, body, end)
    } else {
        endpoint.begin(shared, caller, request, body, end)
    };
    let handling = match own_deadline {
        Some(deadline) => Box::pin(until(shared.clone(), deadline, handling)),
        None => handling,
    };
    HandlerFuture::new(handling, depth)
}

/// Wraps the handler of a one-way message, so that it ends with a timeout at `deadline`
/// (docs/protocol.md §5.6.1).
fn until(
    shared: SharedRef,
    deadline: Instant,
    mut handling: BoxFuture<Answer>,
) -> impl Future<Output = Answer> {
    let mut alarm = None;
    poll_fn(move |cx| {
        if let Poll::Ready(response) = handling.as_mut().poll(cx) {
            return Poll::Ready(response);
        }
        let alarm = alarm.get_or_insert_with(|| Alarm::new(&*shared.node.runtime));
        alarm.poll(cx, Some(deadline)).map(|()| Answer::late())
    })
}

/// Returns the boxed handler future with its interceptors and span. It takes the same arguments as
/// [`Endpoint::begin`], so that `begin` need not copy them before it chooses between the two.
#[inline(never)]
fn boxed_watched(
    endpoint: Arc<dyn Endpoint>,
    shared: &SharedRef,
    caller: &Caller,
    request: InboundRequest,
    body: Bytes,
    end: Option<End>,
) -> BoxFuture<Answer> {
    Box::pin(begin_watched(shared.clone(), endpoint, *caller, request, body, end))
}

/// Runs the inbound interceptors, then the handler in its tracing span, and returns the answer. The
/// interceptors run inside this future so that their panics also become error statuses.
async fn begin_watched(
    shared: SharedRef,
    endpoint: Arc<dyn Endpoint>,
    caller: Caller,
    mut request: InboundRequest,
    body: Bytes,
    end: Option<End>,
) -> Answer {
    let call = CallInfo {
        role: Role::Inbound,
        service: endpoint.about().service,
        method: endpoint.about().method,
        peer: caller.id,
        is_guest: caller.is_guest,
        is_one_way: request.is_one_way,
        headers: std::mem::take(&mut request.headers),
        deadline: request.deadline,
    };
    let begun = shared.node.runtime.now().mono;
    let (mut entered, passed) = match shared.inbound.enter(begun, call, None) {
        Ok(entered) => entered,
        Err(status) => return status.into(),
    };
    request.headers = passed.headers;
    request.deadline = passed.deadline;
    request.trace = passed.trace.map(Box::new);
    let span = entered.span().clone();
    let response = endpoint.begin(&shared, &caller, request, body, end).instrument(span).await;
    entered.finish(response.result.as_ref().map(drop), shared.node.runtime.now().mono);
    response
}
