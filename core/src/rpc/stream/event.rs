//! The outputs of a connection: [`Event`] and [`Flush`].

use alloc::vec::Vec;

use bytes::Bytes;

use super::Held;
use crate::clock::Timestamp;
use crate::rpc::types::errors::CloseReason;
use crate::rpc::types::headers::Headers;
use crate::rpc::types::ids::{CallId, InboundId, StreamRef};
use crate::rpc::types::request::Shape;
use crate::rpc::types::status::Status;
use crate::rpc::wire::hello::PeerHello;
use crate::time::Instant;

/// An event that a connection reports to its driver. Bodies and attachments begin at 16-byte
/// aligned addresses.
#[derive(Debug)]
#[non_exhaustive]
pub enum Event {
    /// The peer's hello has been accepted. This is the first event, unless the handshake fails.
    Connected(PeerHello),
    /// The peer has made a call. Answer it with [`respond`](crate::rpc::Connection::respond).
    Request {
        /// The id with which to answer the request.
        id: InboundId,
        /// The peer's number for the method. [`Connection::method`](crate::rpc::Connection::method)
        /// returns its names and layout, which never change on this connection. The numbers count
        /// up from 0, so a driver can cache its lookups in an array.
        method_id: u16,
        /// The headers of the request.
        headers: Headers,
        /// The time at which the caller stops waiting.
        deadline: Option<Instant>,
        /// The caller's HLC timestamp at sending. The local clock has already observed it.
        stamp: Timestamp,
        /// The body of the request.
        body: Bytes,
        /// The byte strings attached to the body.
        attachments: Vec<Bytes>,
        /// The directions in which the call carries chunks.
        shape: Shape,
        /// The number of calls within which this one is nested.
        depth: u8,
    },
    /// The peer has sent a one-way message, which gets no response. A bare connection refuses such
    /// messages, and never emits this.
    OneWay {
        /// The number of the method, as in [`Event::Request`].
        method_id: u16,
        /// The headers of the message.
        headers: Headers,
        /// The sender's HLC timestamp at sending. The local clock has already observed it.
        stamp: Timestamp,
        /// The body of the message.
        body: Bytes,
        /// The byte strings attached to the body.
        attachments: Vec<Bytes>,
        /// The number of calls within which this one is nested.
        depth: u8,
    },
    /// A call from the peer was cancelled, or its deadline passed. Answering it now returns an
    /// error and changes nothing.
    Cancelled(InboundId),
    /// An outbound call has ended. Emitted exactly once for each call that
    /// [`request`](crate::rpc::Connection::request) returned, except those ended by
    /// [`cancel`](crate::rpc::Connection::cancel).
    Response {
        /// The id of the call.
        call: CallId,
        /// The headers of the response, also of a failed one. Empty if the call ended locally.
        headers: Headers,
        /// The body of the answer, or the status with which the call failed.
        result: Result<Bytes, Status>,
        /// The byte strings attached to the response.
        attachments: Vec<Bytes>,
        /// The response's memory reservation. Release it when the caller has taken the response.
        held: Held,
    },
    /// A chunk of a stream has arrived. Chunks come in order and once each, after the `Request` and
    /// before the `Response` or `Cancelled` of their call.
    Chunk {
        /// The stream that the chunk belongs to.
        stream: StreamRef,
        /// The body of the chunk.
        body: Bytes,
        /// The byte strings attached to the body.
        attachments: Vec<Bytes>,
        /// The chunk's flow-control credit. Release it when the application has taken the chunk.
        held: Held,
    },
    /// The peer has sent its last chunk of this stream.
    Finished(StreamRef),
    /// A stream whose [`send`](crate::rpc::Connection::send) returned `Blocked` may try again.
    Sendable(StreamRef),
    /// A gossip frame's payload, for `Membership::handle_stream`.
    Gossip(Bytes),
    /// The peer accepts no new calls on this connection. Open calls continue.
    GoAway,
    /// The connection has ended, and no event follows. Every outbound call has had its `Response`,
    /// unless it was cancelled or is kept for the next connection. The peer's calls end without
    /// events of their own.
    Closed(CloseReason),
}

impl Event {
    /// Returns the `Response` event for a call that failed locally with `status`.
    pub(crate) fn failed(call: CallId, status: Status) -> Self {
        let headers = Headers::new();
        let attachments = Vec::new();
        Self::Response { call, headers, result: Err(status), attachments, held: Held::NOTHING }
    }
}

/// Advice on when to write the queued bytes. Small calls are much faster if they are batched.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flush {
    /// Nothing is queued.
    Nothing,
    /// Write now: the batch is large, or no other task is likely to add to it.
    Now,
    /// Yield to the other tasks once, then write everything that is queued. Never yield twice.
    AfterTurn,
}
