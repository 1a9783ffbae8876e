//! [`TowerClient`]: one method of a client as a `tower::Service`.

use std::fmt;
use std::future::Future;
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll};

use chinwag_core::rpc::Status;

use crate::call::balanced::Balanced;
use crate::call::client::Client;
use crate::message::method::{Method, Received};
use crate::serve::service::Handler;

/// The method `M` of a [`Client`] or a [`Balanced`] as a `tower::Service`, from
/// [`Client::into_tower`] or [`Balanced::into_tower`].
///
/// Its error is the call's [`Status`]. Behind a layer that boxes errors, use `downcast` to get the
/// status. The service is always ready, because each call waits for the peer's capacity by itself.
/// Dropping the future cancels the call.
///
/// Prefer [`Client::timeout`] to tower's `Timeout`: the handler sees that deadline, the status says
/// whether the handler may have run, and it works in the simulator.
pub struct TowerClient<C, M> {
    client: C,
    method: PhantomData<fn(M)>,
}

macro_rules! tower_client {
    ($client:ident) => {
        impl<S> $client<S> {
            /// Converts this client to a `tower::Service` that calls the method `M`.
            pub fn into_tower<M: Method>(self) -> TowerClient<Self, M>
            where
                S: Handler<M>,
            {
                TowerClient { client: self, method: PhantomData }
            }
        }

        impl<S, M> tower_service::Service<M::Request> for TowerClient<$client<S>, M>
        where
            S: Handler<M>,
            M: Method,
        {
            type Response = Received<M::Reply>;
            type Error = Status;
            type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Status>> + Send>>;

            fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Status>> {
                Poll::Ready(Ok(()))
            }

            fn call(&mut self, request: M::Request) -> Self::Future {
                let client = self.client.clone();
                Box::pin(async move { client.call_method::<M>(&request).await })
            }
        }
    };
}

tower_client!(Client);
tower_client!(Balanced);

impl<C: Clone, M> Clone for TowerClient<C, M> {
    fn clone(&self) -> Self {
        Self { client: self.client.clone(), method: PhantomData }
    }
}

impl<C: fmt::Debug, M: Method> fmt::Debug for TowerClient<C, M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("TowerClient").field(&self.client).field(&M::NAME).finish()
    }
}
