//! [`Context`]: a handler's information about the call that it answers.

use std::fmt;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use chinwag_core::clock::Timestamp;
use chinwag_core::id::{Epoch, NodeId};
use chinwag_core::rpc::{Code, Headers, HeadersError, Priority, Status};
use chinwag_core::time::Instant;

use crate::base::proof::Proof;
use crate::base::sync::lock;
use crate::message::answer::Answer;
use crate::message::archive::Packed;
use crate::message::attachments::Attachments;
use crate::shared::SharedRef;
use crate::stats::trace::TraceContext;

/// A handler's information about the call that it answers: the caller, the deadline, the headers
/// and the attachments. To get it, give the handler a parameter `cx: &Context`.
///
/// A handler that calls other services should use [`client`](Self::client) or
/// [`balanced`](Self::balanced), because their calls inherit the handler's deadline and trace.
///
/// A clone refers to the same call. Headers and attachments that a clone adds after the handler has
/// returned are not sent.
pub struct Context {
    shared: SharedRef,
    caller: Caller,
    request: InboundRequest,
    /// The headers and attachments to send with the answer. Allocated on first use.
    beside: OnceLock<Arc<Mutex<Beside>>>,
    /// The handler's id as a caller. Callers whose calls wait for a peer's capacity are served in
    /// rotation. Assigned on first use.
    number: OnceLock<u64>,
}

#[derive(Default)]
struct Beside {
    headers: Headers,
    attachments: Vec<Bytes>,
}

/// The identity of the calling node, as stated in the hello that opened its connection, and the
/// credentials that support it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Caller {
    /// The id of the calling node.
    pub id: NodeId,
    /// The start time that identifies the caller's run (process lifetime).
    pub epoch: Epoch,
    /// The caller's advertised address. For a guest, the source address of its connection.
    pub addr: SocketAddr,
    /// Whether the caller is a [`Guest`](crate::Guest), which is not a member and cannot be called
    /// back. This is the caller's own claim, except that it is always `true` with a guest's
    /// certificate.
    pub is_guest: bool,
    /// The credentials with which the caller has authenticated.
    pub proof: Proof,
}

/// All parts of a received request except its body.
#[derive(Clone, Debug)]
pub(crate) struct InboundRequest {
    pub(crate) deadline: Option<Instant>,
    pub(crate) headers: Headers,
    pub(crate) attachments: Attachments,
    pub(crate) stamp: Timestamp,
    pub(crate) is_one_way: bool,
    /// The number of handlers in which this call is nested. Its handler's calls are one deeper.
    pub(crate) depth: u8,
    pub(crate) priority: Priority,
    /// The trace context of the handler's span, or the caller's if the handler has no span; `None`
    /// if the headers were not searched for one. Boxed to keep requests small, since most have
    /// none.
    pub(crate) trace: Option<Box<TraceContext>>,
}

impl Context {
    #[cfg_attr(not(debug_assertions), inline(always))]
    pub(crate) fn new(shared: &SharedRef, caller: &Caller, request: InboundRequest) -> Self {
        let shared = shared.clone();
        let caller = *caller;
        Self { shared, caller, request, beside: OnceLock::new(), number: OnceLock::new() }
    }

    pub(crate) const fn is_one_way(&self) -> bool {
        self.request.is_one_way
    }

    /// Builds the answer from `result` and the headers and attachments that the handler has added.
    /// Anything that a clone of the context adds later is lost.
    #[inline]
    pub(crate) fn answer(&self, result: Result<Packed, Status>) -> Answer {
        match result {
            Ok(_) if self.beside.get().is_none() => {
                Answer { headers: Headers::new(), attachments: Attachments::NONE, result }
            }
            _ => self.answer_with_headers(result),
        }
    }

    fn answer_with_headers(&self, result: Result<Packed, Status>) -> Answer {
        let beside = self.beside.get().map(|beside| std::mem::take(&mut *lock(beside)));
        let Beside { mut headers, attachments } = beside.unwrap_or_default();
        let result = result.map_err(|status| match status.add_errors_to(&mut headers) {
            Ok(()) => status,
            Err(why) => Status::new(Code::TooLarge, format!("the handler's error: {why}")),
        });
        Answer { headers, attachments: attachments.into(), result }
    }

    /// Returns the identity of the caller. Check [`Caller::proof`] before you trust the id, because
    /// a caller without a certificate can claim any id.
    pub fn caller(&self) -> Caller {
        self.caller
    }

    /// Returns the time at which the caller stops waiting, on the runtime's monotonic clock. The
    /// node drops the handler at that time. Returns `None` if the call has no deadline, and for a
    /// one-way message.
    pub fn deadline(&self) -> Option<Instant> {
        self.request.deadline
    }

    /// Returns the time left until the deadline, or `None` if there is no deadline.
    pub fn remaining(&self) -> Option<Duration> {
        Some(self.request.deadline?.since(self.shared.node.runtime.now().mono))
    }

    /// Returns the request's headers: the named values that the caller or an interceptor has added.
    pub fn headers(&self) -> &Headers {
        &self.request.headers
    }

    /// Returns the request's attachments in the order in which they were attached. They are raw
    /// bytes that travel with the request without being copied into it.
    pub fn attachments(&self) -> &[Bytes] {
        &self.request.attachments
    }

    /// Adds an attachment of raw bytes to the answer. Attachments are sent only if the handler
    /// succeeds. If there are more than
    /// [`ATTACHMENTS_MAX`](chinwag_core::rpc::config::ATTACHMENTS_MAX), the call fails with
    /// `TooLarge`.
    pub fn attach(&self, bytes: impl Into<Bytes>) {
        // The conversion is user code, so it runs before the lock is taken.
        let bytes = bytes.into();
        lock(self.beside.get_or_init(Arc::default)).attachments.push(bytes);
    }

    /// Sets a header of the answer, and replaces an earlier value of `key`. The header is sent
    /// whether the handler succeeds or fails. A one-way message has no answer, so this has no
    /// effect there.
    ///
    /// # Errors
    /// [`HeadersError`] if the key is empty or too long, or the headers exceed 32 KiB in total. The
    /// caller may have a lower limit, its
    /// [`headers_len_max`](chinwag_core::rpc::Config::headers_len_max). If the headers exceed only
    /// that limit, this method succeeds, but the call fails with `TooLarge`.
    pub fn set_header(&self, key: &str, value: &[u8]) -> Result<(), HeadersError> {
        lock(self.beside.get_or_init(Arc::default)).headers.set(key, value)
    }

    /// Returns the time on the caller's [`Clock`](crate::Clock) at which it sent the request. This
    /// node's clock has already advanced past that time, so every timestamp that the handler makes
    /// is later.
    ///
    /// The exception is a caller whose clock is more than [`drift_max`](crate::Builder::drift_max)
    /// ahead of this node's. The handler still runs, but this node's clock does not advance.
    pub fn stamp(&self) -> Timestamp {
        self.request.stamp
    }

    /// Returns the call's position in a distributed trace, or `None` if the call is in no trace. It
    /// names the handler's span, or the caller's span if this node creates none.
    pub fn trace(&self) -> Option<TraceContext> {
        self.request.trace.as_deref().copied().or_else(|| TraceContext::of(&self.request.headers))
    }

    /// Returns the nesting depth for the calls that this handler makes: one more than its own.
    pub(crate) fn depth_within(&self) -> u8 {
        self.request.depth.saturating_add(1)
    }

    /// Returns the handler's id as a caller, and assigns it on first use. Callers whose calls wait
    /// for a peer's capacity are served in rotation.
    pub(crate) fn caller_number(&self) -> u64 {
        *self.number.get_or_init(|| self.shared.next_caller())
    }

    pub(crate) fn shared(&self) -> &SharedRef {
        &self.shared
    }
}

impl Clone for Context {
    fn clone(&self) -> Self {
        // Allocate now, so that both contexts add headers and attachments to the same answer.
        self.beside.get_or_init(Arc::default);
        Self {
            shared: self.shared.clone(),
            caller: self.caller,
            request: self.request.clone(),
            beside: self.beside.clone(),
            number: self.number.clone(),
        }
    }
}

impl fmt::Debug for Context {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Context")
            .field("caller", &self.caller)
            .field("request", &self.request)
            .finish_non_exhaustive()
    }
}
