//! [`Source`]: holds a call's request, so that it can be sent again on another connection.

use chinwag_core::rpc::{Code, Status};

use crate::call::outbound::OutboundRequest;
use crate::message::archive::Packed;
use crate::message::method::{Body, Method, encode_checked};

pub(crate) enum Source<'a> {
    /// A borrowed request that keeps its encoded body until the call ends.
    Kept(&'a OutboundRequest),
    /// A request that drops its encoded body once a connection has taken it, so that the memory is
    /// freed as soon as the body is written. If the call moves to another connection, `message` is
    /// encoded again.
    Own { request: &'a mut OutboundRequest, message: &'a dyn Encode, is_released: bool },
}

/// A type-erased request body that can be encoded again for a retry.
pub(crate) trait Encode: Sync {
    fn encode_request(&self) -> Result<Packed, Status>;
}

impl<B: Body> Encode for B {
    #[cfg_attr(not(debug_assertions), inline(always))]
    fn encode_request(&self) -> Result<Packed, Status> {
        self.__pack().map_err(not_encoded)
    }
}

/// Encodes a request of the method `M`. Fails with `Code::Internal` if it cannot be encoded.
#[inline(always)]
pub(super) fn encode<M: Method>(request: &M::Request) -> Result<Packed, Status> {
    encode_checked(M::__check_request(), request).map_err(not_encoded)
}

fn not_encoded(error: impl std::fmt::Display) -> Status {
    Status::unsent(Code::Internal, format!("request not encoded: {error}"))
}

impl<'a> Source<'a> {
    /// Creates a source that may drop the body of `request` and later encode it again from
    /// `message`. No other call may need `request`.
    #[inline]
    pub(super) fn own(request: &'a mut OutboundRequest, message: &'a dyn Encode) -> Self {
        Self::Own { request, message, is_released: false }
    }

    /// Returns the request. Its body may be empty between `release` and `restore`.
    #[inline]
    pub(super) fn request(&self) -> &OutboundRequest {
        match self {
            Self::Kept(request) => request,
            Self::Own { request, .. } => request,
        }
    }

    /// Returns the request for a call that keeps the body until it ends. Copies the body out of the
    /// encoder's scratch buffer if it is still there.
    pub(super) fn keep(self) -> &'a OutboundRequest {
        match self {
            Self::Kept(request) => request,
            Self::Own { request, .. } => {
                request.body.share();
                request
            }
        }
    }

    /// Drops the encoded body after a connection has taken it. Does nothing for `Source::Kept`.
    #[inline]
    pub(super) fn release(&mut self) {
        if let Self::Own { request, is_released, .. } = self {
            request.body = Packed::EMPTY;
            *is_released = true;
        }
    }

    /// Encodes the body again if `release` has dropped it.
    pub(super) fn restore(&mut self) -> Result<(), Status> {
        if let Self::Own { request, message, is_released: is_released @ true } = self {
            request.body = message.encode_request()?;
            *is_released = false;
        }
        Ok(())
    }
}
