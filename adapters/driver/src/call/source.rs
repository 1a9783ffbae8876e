//! [`Source`]: where a call finds its request, for the first connection and for a further one.

use chinwag_core::rpc::{Code, Status};

use crate::call::target::OutboundRequest;
use crate::message::archive::Packed;
use crate::message::method::{Body, Method, encode_checked};

pub(crate) enum Source<'a> {
    /// The request stays whole until the call ends.
    Kept(&'a OutboundRequest),
    /// The body is left to the connection, so that its memory is free as soon as it is written.
    /// If the call has to move to another connection, `message` is encoded again.
    Own { request: &'a mut OutboundRequest, message: &'a dyn Encode, is_released: bool },
}

/// The body of a request, its type forgotten.
pub(crate) trait Encode: Sync {
    fn encode_request(&self) -> Result<Packed, Status>;
}

impl<B: Body> Encode for B {
    #[inline(always)]
    fn encode_request(&self) -> Result<Packed, Status> {
        self.__pack().map_err(not_encoded)
    }
}

/// Returns the bytes of a request of the method `M`.
#[inline(always)]
pub(super) fn encode<M: Method>(request: &M::Request) -> Result<Packed, Status> {
    encode_checked(M::__check_request(), request).map_err(not_encoded)
}

fn not_encoded(error: impl std::fmt::Display) -> Status {
    Status::unsent(Code::Internal, format!("request not encoded: {error}"))
}

impl<'a> Source<'a> {
    /// For a `request` that no other call needs, and whose body was made of `message`.
    #[inline]
    pub(super) fn own(request: &'a mut OutboundRequest, message: &'a dyn Encode) -> Self {
        Self::Own { request, message, is_released: false }
    }

    /// Returns the request, which may lack its body between `release` and `restore`.
    #[inline]
    pub(super) fn request(&self) -> &OutboundRequest {
        match self {
            Self::Kept(request) => request,
            Self::Own { request, .. } => request,
        }
    }

    /// Returns the request for as long as the call lasts.
    pub(super) fn keep(self) -> &'a OutboundRequest {
        match self {
            Self::Kept(request) => request,
            Self::Own { request, .. } => {
                request.body.share();
                request
            }
        }
    }

    /// Gives up the body, which a connection has taken.
    #[inline]
    pub(super) fn release(&mut self) {
        if let Self::Own { request, is_released, .. } = self {
            request.body = Packed::EMPTY;
            *is_released = true;
        }
    }

    /// Makes the request whole again.
    pub(super) fn restore(&mut self) -> Result<(), Status> {
        if let Self::Own { request, message, is_released: is_released @ true } = self {
            (request.body, *is_released) = (message.encode_request()?, false);
        }
        Ok(())
    }
}
