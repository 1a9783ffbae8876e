//! [`Route`] and [`StreamRoute`]: clients that make unary calls, and open streams.

use chinwag_core::rpc::Status;

use crate::call::options::CallOptions;
use crate::call::reply::Reply;
use crate::call::request::Request;
use crate::call::stream_call::StreamCall;
use crate::message::method::{Method, Received, Streaming};
use crate::serve::service::{Handler, Service, StreamHandler};

/// A client that takes each unary call to one member: a [`Client`](crate::Client), a
/// [`Balanced`](crate::Balanced), or an extension's client, such as that of a slot.
///
/// An implementation gets [`Request::send`] and [`ByView`](crate::ByView). The client that
/// `#[service]` generates can wrap it, and then has the calls that neither stream nor go one way.
pub trait Route: Sized + Sync {
    /// The service that is called.
    type Service: Service;

    /// Returns the client's options. Each [`Request`] begins with their headers.
    fn options(&self) -> &CallOptions;

    /// Chooses a member for `request`, calls it, and returns its reply. To make an attempt with a
    /// member's `client`, write `request.via(&client).send().await`.
    ///
    /// # Errors
    /// The status of the call.
    fn route<M: Method>(
        &self,
        request: Request<'_, Self, M>,
    ) -> impl Future<Output = Result<Reply<M>, Status>> + Send
    where
        Self::Service: Handler<M>;

    /// Calls like [`route`](Self::route) with a request that has only `body` and the client's
    /// headers, and returns only the reply's body. The generated clients call it. Override it only
    /// to make those calls faster.
    ///
    /// # Errors
    /// The status of the call.
    fn route_body<M: Method>(
        &self,
        body: &M::Request,
    ) -> impl Future<Output = Result<Received<M::Reply>, Status>> + Send
    where
        Self::Service: Handler<M>,
    {
        async move { Ok(Request::<Self, M>::new(self, body).send().await?.body) }
    }
}

/// A [`Route`] that also opens streaming calls. The client that `#[service]` generates has those
/// calls if it wraps one.
pub trait StreamRoute: Route {
    /// Chooses a member, and opens a call with `body` and the client's headers there.
    ///
    /// # Errors
    /// A status that says why the call could not be opened.
    fn route_stream<M: Streaming>(
        &self,
        body: &M::Request,
    ) -> impl Future<Output = Result<StreamCall<M>, Status>> + Send
    where
        Self::Service: StreamHandler<M>;
}
