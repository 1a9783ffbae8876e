//! [`WaitingCall`]: a request or a one-way message that waits, as data (`docs/protocol.md`
//! §5.12.1).

use alloc::string::String;
use alloc::vec::Vec;
use core::mem;
use core::time::Duration;

use bytes::Bytes;

use crate::rpc::flow::budget::Charge;
use crate::rpc::types::body::Body;
use crate::rpc::types::fingerprint::Fingerprint;
use crate::rpc::types::headers::Headers;
use crate::rpc::types::request::Request;
use crate::rpc::types::shape::Shape;
use crate::rpc::types::trash::Trash;
use crate::rpc::wire::content::content_len;
use crate::time::{Instant, Now};

/// What a call that waits counts against `waiting_len_max` beside its parts.
pub(crate) const WAITING_OVERHEAD: usize = 256;

/// A request or a one-way message that owns all it needs to be sent later.
#[derive(Debug)]
pub(crate) struct WaitingCall {
    service: String,
    method: String,
    fingerprint: Fingerprint,
    pub(crate) headers: Headers,
    body: Bytes,
    pub(crate) attachments: Vec<Bytes>,
    pub(crate) shape: Shape,
    depth: u8,
    chunk_len_max: u32,
    deadline: Option<Instant>,
    /// When the call was made.
    pub(crate) since: Instant,
    /// Who makes the call.
    pub(crate) caller: u64,
    /// What it draws, if it is not the application that holds it back by waiting.
    pub(crate) charge: Option<Charge>,
}

impl WaitingCall {
    pub(crate) fn new(now: Now, request: Request<'_>) -> Self {
        Self {
            service: request.service.into(),
            method: request.method.into(),
            fingerprint: request.fingerprint,
            headers: request.headers,
            body: request.body.into_bytes(),
            attachments: request.attachments.to_vec(),
            shape: request.shape,
            depth: request.depth,
            chunk_len_max: request.chunk_len_max,
            deadline: request.deadline.map(|timeout| now.mono + timeout),
            since: now.mono,
            caller: request.caller,
            charge: None,
        }
    }

    /// The request as it was made, with the time that is left. Its headers and its body are taken
    /// out.
    pub(crate) fn take_request(&mut self, now: Instant) -> Request<'_> {
        Request {
            service: &self.service,
            method: &self.method,
            fingerprint: self.fingerprint,
            headers: mem::take(&mut self.headers),
            deadline: self.deadline.map(|at| at.since(now)),
            body: Body::Owned(mem::take(&mut self.body)),
            attachments: &self.attachments,
            shape: self.shape,
            chunk_len_max: self.chunk_len_max,
            depth: self.depth,
            caller: self.caller,
        }
    }

    /// The time from when the call was made to its deadline.
    pub(crate) fn timeout(&self) -> Option<Duration> {
        self.deadline.map(|deadline| deadline.since(self.since))
    }

    /// Bytes of its body and its attachments.
    pub(crate) fn content_len(&self) -> usize {
        content_len(self.body.len(), &self.attachments)
    }

    /// What it counts against `waiting_len_max`.
    pub(crate) fn len(&self) -> usize {
        let names = self.service.len() + self.method.len();
        names + self.headers.encoded_len() + self.content_len() + WAITING_OVERHEAD
    }

    /// It will not be sent.
    pub(crate) fn discard(self, trash: &mut Trash) {
        trash.put(self.body);
        trash.extend(self.attachments);
    }
}
