//! [`TraceContext`]: links the spans at a call's two ends, in the W3C Trace Context format.
//!
//! If `tracing` enables the target `chinwag::call` at level DEBUG, each call gets a span named
//! `call`, and sends that span's ids in the header `traceparent`. The handler runs in a span named
//! `handle` with the same `trace_id`, and the caller's `span_id` as `parent_id`. Calls that the
//! handler makes through its [`Context`](crate::Context) continue the trace. A node with these
//! spans disabled passes a received context on, but starts no trace and sends no header of its own.
//!
//! The header `tracestate` holds the data of tracing vendors, and follows its trace unchanged (W3C
//! Trace Context §3.5). A header that does not fit is left out, so that the call does not fail.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};

use chinwag_core::id::NodeId;
use chinwag_core::rng::mix;
use chinwag_core::rpc::Headers;
use tracing::Span;
use tracing::field::Empty;

/// The name of the header that carries the trace context.
pub const TRACEPARENT: &str = "traceparent";

const TRACESTATE: &str = "tracestate";

/// The bytes in a version 0 header: `00-<32 digits of trace>-<16 of span>-<2 of flags>`.
const TRACEPARENT_LEN: usize = 55;

/// The flags that W3C's Trace Context defines: sampled, and random trace id. A new span must set
/// all others to zero.
const KNOWN_FLAGS: u8 = 0b11;

/// A position in a distributed trace: the trace's id, the span's id, and whether it is sampled.
///
/// With the `tracing` target `chinwag::call` at DEBUG, a call has the span `call` at its caller and
/// `handle` at its handler. They record `service`, `method`, the peer, `trace_id`, `span_id`,
/// `parent_id`, and the `status` of a failure. While that target is off, a node starts no trace,
/// but still forwards the traces that it receives.
///
/// The clients of a handler's [`Context`](crate::Context) also forward the header `tracestate`,
/// which is not part of this type.
///
/// If a call's headers are full, it goes without `traceparent` and `tracestate`. The limit is the
/// peer's `headers_len_max`. But a stream or a one-way message that opens a connection is fitted to
/// its own node's limit, so give all nodes the same one.
///
/// The store sends concurrent puts or gets together, in a span named `group`. That span is a child
/// of the first caller's span, and has links to those of the others.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct TraceContext {
    trace_id: u128,
    span_id: u64,
    flags: u8,
}

impl TraceContext {
    /// Creates the context of span `span_id` in trace `trace_id`. Returns `None` if either id is 0,
    /// which is invalid.
    pub const fn new(trace_id: u128, span_id: u64, is_sampled: bool) -> Option<Self> {
        if trace_id == 0 || span_id == 0 {
            return None;
        }
        Some(Self { trace_id, span_id, flags: is_sampled as u8 })
    }

    /// Parses the value of a `traceparent` header. Returns `None` if it is invalid. Extra fields of
    /// a later version are ignored.
    pub fn parse(value: &[u8]) -> Option<Self> {
        let text = std::str::from_utf8(value).ok()?;
        let mut parts = text.split('-');
        let [version, trace_id, span_id, flags] = [(); 4].map(|()| parts.next());
        let version = hex(version?, 2)?;

        // Version ff is forbidden. Only versions after 0 may have further fields.
        let has_wrong_len = version == 0 && text.len() != TRACEPARENT_LEN;
        if version == 0xff || has_wrong_len {
            return None;
        }

        let trace_id = hex(trace_id?, 32)?;
        let span_id = hex(span_id?, 16)?;
        let flags = hex(flags?, 2)?;
        let context = Self::new(trace_id, u64::try_from(span_id).ok()?, false)?;
        Some(Self { flags: u8::try_from(flags).ok()?, ..context })
    }

    /// Returns the context in the `traceparent` header of `headers`, if there is a valid one.
    pub fn of(headers: &Headers) -> Option<Self> {
        headers.get(TRACEPARENT).and_then(Self::parse)
    }

    /// Returns the id of the trace.
    pub const fn trace_id(&self) -> u128 {
        self.trace_id
    }

    /// Returns the id of the span.
    pub const fn span_id(&self) -> u64 {
        self.span_id
    }

    /// Returns whether the sampled flag is set, which means that the trace is being recorded.
    pub const fn is_sampled(&self) -> bool {
        self.flags & 1 == 1
    }
}

/// Formats the context as the value of a `traceparent` header.
impl fmt::Display for TraceContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "00-{:032x}-{:016x}-{:02x}", self.trace_id, self.span_id, self.flags)
    }
}

impl fmt::Debug for TraceContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Parses `text` as exactly `digits` lower-case hexadecimal digits. Returns `None` otherwise.
fn hex(text: &str, digits: usize) -> Option<u128> {
    let is_digit = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    let is_number = text.len() == digits && text.bytes().all(is_digit);
    is_number.then(|| u128::from_str_radix(text, 16).ok())?
}

/// The parent span of a client's calls, and the `tracestate` header of its trace.
#[derive(Clone, Debug)]
pub(crate) struct Parent {
    context: TraceContext,
    state: Headers,
}

impl Parent {
    /// Returns the parent for the calls of a handler, whose request had the headers `received`.
    pub(crate) fn of_handler(context: TraceContext, received: &Headers) -> Self {
        let mut state = Headers::new();
        if TraceContext::of(received).is_some_and(|caller| caller.trace_id == context.trace_id) {
            // A caller may split the list over several headers.
            let parts = received.iter().filter(|(key, _)| *key == TRACESTATE);
            let parts = Vec::from_iter(parts.map(|(_, value)| value));
            if !parts.is_empty() {
                let _fitted_in_received = state.push(TRACESTATE, &parts.join(&b','));
            }
        }
        Self { context, state }
    }

    /// Returns the parent `context`, with the state of `before` if that is of the same trace.
    pub(crate) fn replacing(before: Option<&Self>, context: TraceContext) -> Self {
        let of_trace = before.filter(|before| before.context.trace_id == context.trace_id);
        Self { context, state: of_trace.map(|before| before.state.clone()).unwrap_or_default() }
    }

    pub(crate) fn context(&self) -> TraceContext {
        self.context
    }

    /// Adds the state to `headers` if they continue this trace, have no state of their own, and
    /// stay within `len_max` bytes.
    pub(crate) fn forward_state(&self, headers: &mut Headers, len_max: usize) {
        if !self.state.is_empty()
            && headers.get(TRACESTATE).is_none()
            && TraceContext::of(headers).is_some_and(|sent| sent.trace_id == self.context.trace_id)
        {
            set_within(headers, &self.state, len_max);
        }
    }
}

/// The generator of trace and span ids. The ids must be distinct, but need not be unpredictable.
#[derive(Debug)]
pub(crate) struct TraceIds {
    state: AtomicU64,
}

impl TraceIds {
    pub(crate) fn new(seed: u64) -> Self {
        Self { state: AtomicU64::new(mix(seed)) }
    }

    /// Returns the next id, which is never 0. It uses SplitMix64: `mix` of a counter with a large
    /// odd step, which visits every number once.
    fn next(&self) -> u64 {
        let state = self.state.fetch_add(0x9e37_79b9_7f4a_7c15, Ordering::Relaxed);
        mix(state).max(1)
    }

    fn child(&self, parent: Option<TraceContext>) -> TraceContext {
        match parent {
            Some(parent) => {
                TraceContext { span_id: self.next(), flags: parent.flags & KNOWN_FLAGS, ..parent }
            }
            None => {
                let trace_id = u128::from(self.next()) << 64 | u128::from(self.next());
                TraceContext { trace_id, span_id: self.next(), flags: 1 }
            }
        }
    }
}

/// Returns whether a `tracing` subscriber enables call spans. It costs two loads if none does.
pub(crate) fn is_wanted() -> bool {
    tracing::enabled!(target: "chinwag::call", tracing::Level::DEBUG)
}

/// Creates the span of an outbound call, and returns it with the context to send. If the user has
/// already set the header `traceparent`, the span takes its ids.
pub(crate) fn call_span(
    ids: &TraceIds,
    parent: Option<TraceContext>,
    headers: &Headers,
    (service, method, peer): (&str, &str, NodeId),
) -> (Span, Option<TraceContext>) {
    // With spans disabled this node adds no span, so it forwards the parent unchanged.
    if !is_wanted() {
        return (Span::none(), parent);
    }

    let context = TraceContext::of(headers).unwrap_or_else(|| ids.child(parent));
    let span = tracing::debug_span!(
        target: "chinwag::call",
        "call",
        service,
        method,
        peer = peer.get(),
        trace_id = format_args!("{:032x}", context.trace_id),
        span_id = format_args!("{:016x}", context.span_id),
        parent_id = parent.map(|parent| tracing::field::display(Id(parent.span_id))),
        status = Empty,
    );
    (span, Some(context))
}

/// Sets the `traceparent` of `context` in `headers`, unless they have a valid one or would exceed
/// `len_max` bytes.
pub(crate) fn forward(context: TraceContext, headers: &mut Headers, len_max: usize) {
    if TraceContext::of(headers).is_none()
        && let Ok(header) = Headers::new().with(TRACEPARENT, context.to_string().as_bytes())
    {
        set_within(headers, &header, len_max);
    }
}

fn set_within(headers: &mut Headers, more: &Headers, len_max: usize) {
    if headers.encoded_len() + more.encoded_len() <= len_max {
        for (key, value) in more.iter() {
            let _full = headers.set(key, value);
        }
    }
}

/// Creates the span of an inbound call's handler, and returns it with its trace context. If spans
/// are disabled, returns no span and the caller's context.
pub(crate) fn handler_span(
    ids: &TraceIds,
    headers: &Headers,
    (service, method, caller): (&str, &str, NodeId),
) -> (Span, Option<TraceContext>) {
    let parent = TraceContext::of(headers);
    if !is_wanted() {
        return (Span::none(), parent);
    }

    // The handler continues the caller's trace, or starts one if the caller has sent none.
    let context = ids.child(parent);
    let span = tracing::debug_span!(
        target: "chinwag::call",
        "handle",
        service,
        method,
        caller = caller.get(),
        trace_id = format_args!("{:032x}", context.trace_id),
        span_id = format_args!("{:016x}", context.span_id),
        parent_id = parent.map(|parent| tracing::field::display(Id(parent.span_id))),
        status = Empty,
    );
    (span, Some(context))
}

struct Id(u64);

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_that_nobody_watches_sends_no_context() {
        let names = ("service", "method", NodeId::new(1));
        let (span, context) = call_span(&TraceIds::new(1), None, &Headers::new(), names);
        assert!(span.is_none() && context.is_none());
    }

    const EXAMPLE: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";

    #[test]
    fn a_handler_that_nobody_watches_is_part_of_its_callers_span() {
        let headers = Headers::new().with(TRACEPARENT, EXAMPLE.as_bytes()).expect("it fits");
        let names = ("service", "method", NodeId::new(1));
        let (span, context) = handler_span(&TraceIds::new(1), &headers, names);
        assert!(span.is_none());
        assert_eq!(context, TraceContext::parse(EXAMPLE.as_bytes()));
    }

    #[test]
    fn a_context_reads_as_it_was_written() {
        let context =
            TraceContext::parse(EXAMPLE.as_bytes()).expect("the example of the recommendation");
        assert_eq!(context.trace_id(), 0x0af7_6519_16cd_43dd_8448_eb21_1c80_319c);
        assert_eq!((context.span_id(), context.is_sampled()), (0xb7ad_6b71_6920_3331, true));
        assert_eq!(context.to_string(), EXAMPLE);
    }

    #[test]
    fn what_is_no_context_is_refused() {
        let upper = EXAMPLE.to_uppercase();
        for (why, text) in [
            ("empty", ""),
            ("upper case", upper.as_str()),
            ("no trace", "00-00000000000000000000000000000000-b7ad6b7169203331-01"),
            ("no span", "00-0af7651916cd43dd8448eb211c80319c-0000000000000000-01"),
            ("the forbidden version", "ff-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"),
            (
                "more than version 0 has",
                "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01-x",
            ),
            ("a sign", "00-+af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"),
            ("short", "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331"),
        ] {
            assert_eq!(TraceContext::parse(text.as_bytes()), None, "{why}");
        }
        assert_eq!(TraceContext::parse(&[0xff; 55]), None, "no text");
        let later = "cc-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01-more";
        assert!(TraceContext::parse(later.as_bytes()).is_some(), "a later version may add");
    }

    #[test]
    fn a_child_is_another_span_of_its_parents_trace() {
        let ids = TraceIds::new(7);
        let one = ids.child(None);
        let other = ids.child(None);
        assert_ne!(one.trace_id(), other.trace_id());
        let child = ids.child(Some(one));
        assert_eq!((child.trace_id(), child.is_sampled()), (one.trace_id(), true));
        assert_ne!(child.span_id(), one.span_id());
    }

    #[test]
    fn a_child_keeps_only_the_known_flags() {
        for (flags, kept) in [("ff", "03"), ("fd", "01"), ("80", "00"), ("02", "02")] {
            let header = format!("{}{flags}", &EXAMPLE[..TRACEPARENT_LEN - 2]);
            let child = TraceIds::new(1).child(TraceContext::parse(header.as_bytes()));
            assert!(child.to_string().ends_with(kept), "{flags} gives {child}");
        }
    }
}
