//! [`Request`]: a call or a one-way message before it is sent.

use core::time::Duration;

use bytes::Bytes;

use super::body::Body;
use super::fingerprint::Fingerprint;
use super::headers::Headers;
use super::shape::Shape;

/// A call or a one-way message to be sent.
#[derive(Clone, Debug)]
pub struct Request<'a> {
    /// The service's explicit name, 1 to 255 bytes.
    pub service: &'a str,
    /// The method's name within it, 1 to 255 bytes.
    pub method: &'a str,
    /// The layout of request and reply.
    pub fingerprint: Fingerprint,
    /// The headers of the request.
    pub headers: Headers,
    /// How long from now the call may take; `None` is without end. Zero has already passed.
    pub deadline: Option<Duration>,
    /// The body of the request.
    pub body: Body<'a>,
    /// Bytes beside it that are neither copied into the body nor out of it: at most
    /// [`ATTACHMENTS_MAX`](crate::rpc::config::ATTACHMENTS_MAX). They count as part of the message.
    pub attachments: &'a [Bytes],
    /// Who sends chunks. Of a one-way message, nobody, whatever this says.
    pub shape: Shape,
    /// Bytes of the largest chunk of either direction, if the call streams; 0 is
    /// [`CHUNK_LEN_DEFAULT`](crate::rpc::config::CHUNK_LEN_DEFAULT).
    pub chunk_len_max: u32,
    /// Calls around this one: 0 if no handler makes it, else one more than that of the handler's
    /// own call (`docs/protocol.md` §5.12.3).
    pub depth: u8,
    /// Who makes the call, any number: calls of one caller begin in order, and callers whose calls
    /// wait for room take turns (`docs/protocol.md` §5.12.2).
    pub caller: u64,
}

impl<'a> Request<'a> {
    /// A unary call that no handler makes, without headers, attachments or a deadline.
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
        }
    }
}
