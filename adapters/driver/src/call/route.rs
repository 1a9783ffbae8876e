//! [`Route`]: a client of an extension that the clients of `#[service]` can wrap.

use std::future::Future;

use chinwag_core::rpc::Status;

use crate::message::method::{Method, Received};
use crate::serve::service::{Handler, Service};

/// A client that chooses the member for each call to the service `S` by itself, as the client of a
/// slot does. The client that `#[service]` generates wraps one, as it wraps a
/// [`Client`](crate::Client), and then has the calls that neither stream nor go one way.
pub trait Route<S: Service> {
    /// Calls the method `M` on the chosen member.
    ///
    /// # Errors
    /// The status of the call.
    fn route<M: Method>(
        &self,
        request: &M::Request,
    ) -> impl Future<Output = Result<Received<M::Reply>, Status>> + Send
    where
        S: Handler<M>;
}
