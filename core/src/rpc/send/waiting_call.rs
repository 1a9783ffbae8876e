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

/// Which failed dials a call outlasts (§5.9.8).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Dials {
    /// None, until it has waited on an established connection.
    NoneYet,
    /// None, because its caller has other peers to try.
    Never,
    /// Those before this time.
    Until(Instant),
}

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
    pub(crate) chunk_len_max: u32,
    pub(crate) deadline: Option<Instant>,
    /// When the call was made.
    pub(crate) since: Instant,
    /// Who makes the call.
    pub(crate) caller: u64,
    /// What it draws, if it is not the application that holds it back by waiting.
    pub(crate) charge: Option<Charge>,
    /// Whether nobody waits for the call.
    pub(crate) is_detached: bool,
    pub(crate) dials: Dials,
    /// How often its request has been queued for the socket before.
    pub(crate) repeats: u8,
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
            is_detached: false,
            dials: Dials::NoneYet,
            repeats: 0,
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

    /// Returns the same request, to be sent if this one never runs.
    pub(crate) fn to_repeat(&self) -> Self {
        Self {
            service: self.service.clone(),
            method: self.method.clone(),
            headers: self.headers.clone(),
            body: self.body.clone(),
            attachments: self.attachments.clone(),
            charge: None,
            repeats: self.repeats + 1,
            ..*self
        }
    }

    /// Lets the call outlast failed dials until its deadline, or until `limit` if it has none.
    pub(crate) fn outlast_dials(&mut self, limit: Instant) {
        if self.dials != Dials::Never {
            self.dials = Dials::Until(self.deadline.unwrap_or(limit));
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
