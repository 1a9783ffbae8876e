//! [`WaitingCall`]: an owned copy of a request or one-way message that waits for capacity
//! (`docs/protocol.md` §5.12.1).
//!
//! The *trash* holds user buffers that are no longer needed. Dropping them can run user code, so
//! the driver drops them later, when it holds no lock.

use alloc::string::String;
use alloc::vec::Vec;
use core::mem;
use core::time::Duration;

use bytes::Bytes;

use crate::rpc::flow::budget::Charge;
use crate::rpc::types::body::Body;
use crate::rpc::types::fingerprint::Fingerprint;
use crate::rpc::types::headers::Headers;
use crate::rpc::types::priority::Sharing;
use crate::rpc::types::request::{Request, Shape};
use crate::rpc::types::trash::Trash;
use crate::rpc::wire::content::content_len;
use crate::time::{Instant, Now};

/// Bytes of overhead that each waiting call counts against `waiting_len_max`, beside its contents.
pub(crate) const WAITING_OVERHEAD: usize = 256;

/// Whether a waiting call survives a failed attempt to connect to the peer (§5.9.8).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Dials {
    /// The call fails if a dial fails. It may become `Until` once it has waited on an established
    /// connection.
    NoneYet,
    /// The call always fails with a failed dial, because its caller has other peers to try.
    Never,
    /// The call survives dials that fail before this time.
    Until(Instant),
}

/// A request or one-way message that owns all its data, so that it can be sent later.
#[derive(Debug)]
pub(crate) struct WaitingCall {
    pub(super) service: String,
    pub(super) method: String,
    fingerprint: Fingerprint,
    pub(crate) headers: Headers,
    body: Bytes,
    pub(crate) attachments: Vec<Bytes>,
    pub(crate) shape: Shape,
    depth: u8,
    pub(crate) chunk_len_max: u32,
    pub(crate) deadline: Option<Instant>,
    /// The time at which the call was made.
    pub(crate) since: Instant,
    /// The id of the client or handler that made the call.
    pub(crate) caller: u64,
    /// The memory reserved for the call while it waits. Only calls that a handler made or that no
    /// task awaits have a reservation: the application limits the others by awaiting them.
    pub(crate) charge: Option<Charge>,
    /// Whether no task awaits the call's response.
    pub(crate) is_detached: bool,
    pub(crate) dials: Dials,
    /// The number of earlier attempts to send this request.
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

    /// Returns the request for sending, with the time that is left until its deadline. Moves the
    /// headers and the body out of `self`.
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
            // The open call has its priority and its group already.
            sharing: Sharing::default(),
        }
    }

    /// Returns a copy of the request, to be resent if this attempt never runs.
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

    /// Lets the call survive failed dials until its deadline, or until `limit` if it has none. Has
    /// no effect on a call marked `Dials::Never`.
    pub(crate) fn outlast_dials(&mut self, limit: Instant) {
        if self.dials != Dials::Never {
            self.dials = Dials::Until(self.deadline.unwrap_or(limit));
        }
    }

    /// Returns the time from when the call was made to its deadline.
    pub(crate) fn timeout(&self) -> Option<Duration> {
        self.deadline.map(|deadline| deadline.since(self.since))
    }

    /// Returns the bytes of the body and the attachments.
    pub(crate) fn content_len(&self) -> usize {
        content_len(self.body.len(), &self.attachments)
    }

    /// Returns the bytes that the call counts against `waiting_len_max`.
    pub(crate) fn len(&self) -> usize {
        let names = self.service.len() + self.method.len();
        names + self.headers.encoded_len() + self.content_len() + WAITING_OVERHEAD
    }

    /// Moves the body and the attachments to `trash`, which the driver drops outside its locks.
    pub(crate) fn discard(self, trash: &mut Trash) {
        trash.put(self.body);
        trash.extend(self.attachments);
    }
}
