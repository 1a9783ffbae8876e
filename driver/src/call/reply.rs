//! [`Reply`]: the reply to a call, with its headers and attachments.

use std::fmt;

use bytes::Bytes;
use chinwag_core::rpc::{Code, Headers, Status};

use crate::message::answer::ReplyParts;
use crate::message::malformed::Malformed;
use crate::message::method::{Body, Method, Received};

/// The reply to a call, with its headers and attachments.
#[non_exhaustive]
pub struct Reply<M: Method> {
    /// The headers that the handler set with [`Context::set_header`](crate::Context::set_header).
    pub headers: Headers,
    /// The raw bytes that the handler added with [`Context::attach`](crate::Context::attach).
    pub attachments: Vec<Bytes>,
    /// The value that the handler returned.
    pub body: Received<M::Reply>,
}

impl<M: Method> Reply<M> {
    /// Converts the parts of a reply that has arrived. Fails as [`receive`] does.
    #[inline]
    pub(super) fn receive(arrived: ReplyParts) -> Result<Self, Status> {
        let ReplyParts { headers, body, attachments } = arrived;
        let body = receive::<M>(body)?;
        Ok(Self { headers, attachments: attachments.into(), body })
    }
}

impl<M: Method> Clone for Reply<M>
where
    Received<M::Reply>: Clone,
{
    fn clone(&self) -> Self {
        Self {
            headers: self.headers.clone(),
            attachments: self.attachments.clone(),
            body: self.body.clone(),
        }
    }
}

impl<M: Method> fmt::Debug for Reply<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reply").field("headers", &self.headers).finish_non_exhaustive()
    }
}

/// Converts the bytes of a reply to the reply type of `M`. Fails with `Code::Internal` if they are
/// malformed.
#[inline]
pub(super) fn receive<M: Method>(body: Bytes) -> Result<Received<M::Reply>, Status> {
    match M::Reply::receive(body) {
        Ok(reply) => Ok(reply),
        Err(error) => Err(malformed_reply(&error)),
    }
}

#[cold]
fn malformed_reply(error: &Malformed) -> Status {
    Status::new(Code::Internal, format!("{error} (the reply)"))
}
