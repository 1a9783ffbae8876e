//! The two halves of a request before it is encoded: its [`RequestBody`], and the [`Envelope`] with
//! everything else.

use chinwag_core::rpc::{Headers, Status};

use crate::call::options::CallOptions;
use crate::call::outbound::OutboundRequest;
use crate::call::source::{self, Encode};
use crate::message::archive::Packed;
use crate::message::attachments::Attachments;
use crate::message::method::{Method, Payload, call_fingerprint};
use crate::message::view::View;
use crate::serve::service::Service;

/// A borrowed request of the method `M`, as a value or as a view of one.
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
    pub(super) fn packed<S: Service>(self, envelope: Envelope) -> Result<OutboundRequest, Status> {
        match self {
            Self::Value(value) => packed::<S, M>(value, envelope),
            Self::View(view) => Ok(envelope.around::<S, M>(view.encode_request()?)),
        }
    }

    /// Returns a request that can be stored beyond the borrow.
    #[inline]
    pub(super) fn outbound<S: Service>(
        self,
        envelope: Envelope,
    ) -> Result<OutboundRequest, Status> {
        let mut request = self.packed::<S>(envelope)?;
        request.body.prepare_to_store();
        Ok(request)
    }

    /// Returns the request in the form that a retry encodes again.
    #[inline]
    pub(super) fn encoder(self) -> &'a dyn Encode {
        match self {
            Self::Value(value) => value,
            Self::View(view) => view,
        }
    }
}

impl<M: Method> Clone for RequestBody<'_, M> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<M: Method> Copy for RequestBody<'_, M> {}

/// Encodes `body` into a request for the method `M` of the service `S`. The request may still hold
/// the encoder's scratch buffer, so use it only in a [`Source`](source::Source) whose call is
/// polled at once.
#[cfg_attr(not(debug_assertions), inline(always))]
pub(super) fn packed<S: Service, M: Method>(
    body: &M::Request,
    envelope: Envelope,
) -> Result<OutboundRequest, Status> {
    Ok(envelope.around::<S, M>(source::encode::<M>(body)?))
}

/// The parts of a request other than its body.
#[derive(Clone)]
pub(super) struct Envelope {
    /// The name of the called service, unless it is that of the client's service.
    pub(super) service: Option<&'static str>,
    pub(super) headers: Headers,
    pub(super) attachments: Attachments,
}

impl Envelope {
    /// Returns an envelope that has only the headers of a client's `options`.
    #[inline(always)]
    pub(super) fn of(options: &CallOptions) -> Self {
        Self { service: None, headers: options.headers.clone(), attachments: Attachments::NONE }
    }

    /// Returns the request with the encoded `body` for the method `M` of the service `S`.
    #[cfg_attr(not(debug_assertions), inline(always))]
    fn around<S: Service, M: Method>(self, body: Packed) -> OutboundRequest {
        OutboundRequest {
            body,
            service: self.service.unwrap_or(S::NAME),
            method: M::NAME,
            fingerprint: call_fingerprint::<M>(),
            headers: self.headers,
            attachments: self.attachments,
            is_isolated: S::IS_ISOLATED,
        }
    }
}
