//! [`RequestBody`]: the request of a method, as a value or as a view of one.

use chinwag_core::rpc::{Headers, Status};

use crate::call::client::{addressed, packed};
use crate::call::source::Encode;
use crate::call::target::OutboundRequest;
use crate::message::method::{Method, Payload};
use crate::message::view::View;
use crate::serve::service::Service;

/// A borrowed request of the method `M`.
pub(super) enum RequestBody<'a, M: Method> {
    Value(&'a M::Request),
    /// A `View<M::Request>`. Its type is erased, because not every request has a view.
    View(&'a dyn Encode),
}

impl<'a, M: Method> RequestBody<'a, M> {
    pub(super) fn of_view(view: &'a View<M::Request>) -> Self
    where
        M::Request: Payload,
    {
        Self::View(view)
    }

    /// Returns a request for a call that is polled at once, and ends within the borrow.
    #[cfg_attr(not(debug_assertions), inline(always))]
    pub(super) fn packed<S: Service>(&self, headers: Headers) -> Result<OutboundRequest, Status> {
        match self {
            Self::Value(value) => packed::<S, M>(value, headers),
            Self::View(view) => Ok(addressed::<S, M>(view.encode_request()?, headers)),
        }
    }

    /// Returns a request that can be stored beyond the borrow.
    #[inline]
    pub(super) fn outbound<S: Service>(&self, headers: Headers) -> Result<OutboundRequest, Status> {
        let mut request = self.packed::<S>(headers)?;
        request.body.prepare_to_store();
        Ok(request)
    }

    /// Returns the request in the form that a retry encodes again.
    #[inline]
    pub(super) fn encoder(&self) -> &'a dyn Encode {
        match self {
            Self::Value(value) => *value,
            Self::View(view) => *view,
        }
    }
}
