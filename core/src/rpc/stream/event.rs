//! The outputs of a connection: [`Event`] and [`Flush`].

use alloc::vec::Vec;

use bytes::Bytes;

use super::Held;
use crate::clock::Timestamp;
use crate::rpc::types::errors::CloseReason;
use crate::rpc::types::headers::Headers;
use crate::rpc::types::ids::{CallId, InboundId, StreamRef};
use crate::rpc::types::shape::Shape;
use crate::rpc::types::status::Status;
use crate::rpc::wire::hello::PeerHello;
use crate::time::Instant;

/// What happened. Bodies and attachments begin at 16-byte aligned addresses.
#[derive(Debug)]
pub enum Event {
    /// The peer's hello is in and accepted. The first event of every connection that works.
    Connected(PeerHello),
    /// The peer calls. Answer with [`respond`](crate::rpc::Connection::respond).
    Request {
        /// The id with which to answer the request.
        id: InboundId,
        /// The peer's number for the method on this connection: from 0, dense, always of the same
        /// names and layout, which [`Connection::method`](crate::rpc::Connection::method)
        /// returns. What a driver has looked up for it can be kept in a plain table.
        method_id: u16,
        /// The headers of the request.
        headers: Headers,
        /// The time at which the caller stops waiting.
        deadline: Option<Instant>,
        /// The caller's clock when it sent; already observed.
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
    /// The peer says something that wants no answer.
    OneWay {
        /// The number of the method, as in [`Event::Request`].
        method_id: u16,
        /// The headers of the message.
        headers: Headers,
        /// The time at which the message expires.
        deadline: Option<Instant>,
        /// The sender's clock when it sent; already observed.
        stamp: Timestamp,
        /// The body of the message.
        body: Bytes,
        /// The byte strings attached to the body.
        attachments: Vec<Bytes>,
        /// The number of calls within which this one is nested.
        depth: u8,
    },
    /// A call of the peer needs no answer any more: it was cancelled or its deadline passed.
    /// Answering is an error that changes nothing.
    Cancelled(InboundId),
    /// A call of ours ended. Exactly one for each call that [`request`](crate::rpc::Connection::request)
    /// returned, except those ended by [`cancel`](crate::rpc::Connection::cancel).
    Response {
        /// The id of the call.
        call: CallId,
        /// Metadata of the answer, also of one that is a status. None when the call ended on this
        /// side.
        headers: Headers,
        /// The body of the answer, or the status with which the call failed.
        result: Result<Bytes, Status>,
        /// Bytes beside the answer.
        attachments: Vec<Bytes>,
        /// To be released when the caller has taken the answer.
        held: Held,
    },
    /// Never emitted.
    #[deprecated(note = "an answer is kept until it is taken")]
    AnswerDropped(CallId),
    /// A chunk of a stream. They come in order, each once, after the `Request` and before the
    /// `Response` or `Cancelled` of their call.
    Chunk {
        /// The stream that the chunk belongs to.
        stream: StreamRef,
        /// The body of the chunk.
        body: Bytes,
        /// The byte strings attached to the body.
        attachments: Vec<Bytes>,
        /// To be released when the application has taken the chunk.
        held: Held,
    },
    /// The peer has sent its last chunk of this stream.
    Finished(StreamRef),
    /// A stream whose [`send`](crate::rpc::Connection::send) was `Blocked` may try again.
    Sendable(StreamRef),
    /// A gossip frame's payload, for `Membership::handle_stream`.
    Gossip(Bytes),
    /// The peer takes no new calls; those open finish.
    GoAway,
    /// The end. Every call has had its event; calls of the peer are over without further events.
    /// The last event.
    Closed(CloseReason),
}

impl Event {
    /// A call that ended without an answer.
    pub(crate) fn failed(call: CallId, status: Status) -> Self {
        let (headers, attachments) = (Headers::new(), Vec::new());
        Self::Response { call, headers, result: Err(status), attachments, held: Held::NOTHING }
    }
}

/// When what is queued should be written: small calls live from being
/// batched.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flush {
    /// Nothing is queued.
    Nothing,
    /// Write now: nobody is about to add to the batch, or it is large.
    Now,
    /// Let the run queue turn once, then write whatever is there. Never wait twice.
    AfterTurn,
}
