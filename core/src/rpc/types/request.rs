//! [`Request`]: a call or a one-way message before it is sent, and its [`Shape`].

use core::time::Duration;

use bytes::Bytes;

use super::body::Body;
use super::fingerprint::Fingerprint;
use super::headers::Headers;
use super::priority::Sharing;

/// A call or a one-way message to be sent.
#[derive(Clone, Debug)]
pub struct Request<'a> {
    /// The service's explicit name, 1 to 255 bytes.
    pub service: &'a str,
    /// The method's name within the service, 1 to 255 bytes.
    pub method: &'a str,
    /// The hash of the request and reply layout, which must match the handler's.
    pub fingerprint: Fingerprint,
    /// The headers of the request.
    pub headers: Headers,
    /// The time from now that the call may take; `None` means no limit. Zero has already expired.
    /// Ignored for a one-way message.
    pub deadline: Option<Duration>,
    /// The body of the request.
    pub body: Body<'a>,
    /// Byte strings sent beside the body, without being copied into or out of it: at most
    /// [`ATTACHMENTS_MAX`](crate::rpc::config::ATTACHMENTS_MAX). They count towards the message's
    /// size.
    pub attachments: &'a [Bytes],
    /// The directions in which the call streams chunks. Ignored for a one-way message.
    pub shape: Shape,
    /// Bytes of the largest chunk in either direction, if the call streams. 0 selects
    /// [`CHUNK_LEN_DEFAULT`](crate::rpc::config::CHUNK_LEN_DEFAULT).
    pub chunk_len_max: u32,
    /// The nesting depth: 0 outside a handler, otherwise one more than the depth of the handler's
    /// own call (`docs/protocol.md` §5.12.3).
    pub depth: u8,
    /// Any number that identifies the caller. One caller's calls begin in order, and callers that
    /// wait for capacity are served round-robin (`docs/protocol.md` §5.12.2).
    pub caller: u64,
    /// How the call shares the connection with others. Ignored for a one-way message.
    pub sharing: Sharing,
}

impl<'a> Request<'a> {
    /// Returns a unary call at depth 0, without headers, attachments or a deadline.
    pub fn new(
        service: &'a str,
        method: &'a str,
        fingerprint: Fingerprint,
        body: Body<'a>,
    ) -> Self {
        Self {
            service,
            method,
            fingerprint,
            headers: Headers::new(),
            deadline: None,
            body,
            attachments: &[],
            shape: Shape::UNARY,
            chunk_len_max: 0,
            depth: 0,
            caller: 0,
            sharing: Sharing::default(),
        }
    }
}

/// The directions in which a call streams chunks, in addition to its request and response. A call
/// with neither is unary (`docs/protocol.md` §5.11.1).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Shape {
    /// Whether the caller sends chunks to the handler.
    pub streams_in: bool,
    /// Whether the handler sends chunks to the caller.
    pub streams_out: bool,
}

impl Shape {
    /// One request, one response.
    pub const UNARY: Self = Self { streams_in: false, streams_out: false };
    /// Chunks from the caller, then one response.
    pub const CLIENT_STREAMING: Self = Self { streams_in: true, streams_out: false };
    /// Chunks from the handler, then the response.
    pub const SERVER_STREAMING: Self = Self { streams_in: false, streams_out: true };
    /// The shape of a call that carries chunks in both directions.
    pub const BIDIRECTIONAL: Self = Self { streams_in: true, streams_out: true };

    /// Returns whether the call has chunks in at least one direction.
    pub const fn is_streaming(self) -> bool {
        self.streams_in || self.streams_out
    }
}
