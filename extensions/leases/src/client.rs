//! [`SlotClient`]: calls to the holder of a key.

use std::future::pending;
use std::marker::PhantomData;
use std::pin::pin;
use std::time::Duration;

use chinwag::client::{CallOptions, Route, RouteViews};
use chinwag::messages::{Message, Method, Payload, Received};
use chinwag::protocol::time::Instant;
use chinwag::server::Handler;
use chinwag::{Client, NodeId, Service, Status, View};
use futures_lite::future::or;
use futures_util::future::maybe_done;

use crate::error::NotHolder;
use crate::retries::{Retries, has_missed_holder, is_lost, timeout_default};
use crate::route::{Router, Target};

/// A client for the service `S` on whichever node holds one slot, from
/// [`Slots::client`](crate::Slots::client).
///
/// A call is retried at the current holder while the handler returns [`NotHolder`], or the called
/// node is gone or leaving. A call that may have run is retried only if its method is idempotent.
///
/// The client that `#[service]` generates wraps it: `CountersClient(slots.client(key)).add(..)`.
/// [`by_view`](chinwag::ByView) sends a view as the request.
///
/// If the holder's host is lost, calls can fail until the holder is suspected. That takes about
/// 2 s, or 9 s with `Config::wan`.
///
/// If only the link from this node to the holder is cut, calls fail until that link works again.
/// The holder keeps the slot while it reaches most voters, and no other node relays the calls.
///
/// This client has no one-way messages.
#[derive(Debug)]
pub struct SlotClient<S> {
    router: Router,
    slot: u32,
    timeout: Duration,
    options: CallOptions,
    service: PhantomData<fn() -> S>,
}

impl<S: Service> SlotClient<S> {
    pub(crate) fn new(router: Router, slot: u32) -> Self {
        let timeout = timeout_default(router.term());
        let options = CallOptions::new().without_timeout();
        Self { router, slot, timeout, options, service: PhantomData }
    }

    /// Sets the time limit of a call, including all retries. The default is long enough for a dead
    /// holder to be replaced: 10 s, or 2.5 terms if that is longer.
    #[must_use]
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Makes calls yield to the others of their connection: see [`CallOptions::background`].
    #[must_use]
    pub fn background(self) -> Self {
        Self { options: self.options.background(), ..self }
    }

    /// Sets the headers, the class and the time limits of each attempt.
    #[must_use]
    pub fn with_options(self, options: CallOptions) -> Self {
        Self { options, ..self }
    }

    /// Calls the node that holds the slot, and returns its reply.
    ///
    /// # Errors
    /// The status of the last attempt, or `Unavailable` if no holder was found in time.
    /// [`Status::may_have_run`] is `true` if that holds for any attempt.
    pub async fn call<M: Message>(&self, message: &M) -> Result<Received<M::Reply>, Status>
    where
        S: Handler<M>,
    {
        self.call_method::<M>(message).await
    }

    /// Calls the slot's holder like [`SlotClient::call`], but accepts any [`Method`].
    ///
    /// # Errors
    /// As [`SlotClient::call`].
    pub async fn call_method<M: Method>(
        &self,
        request: &M::Request,
    ) -> Result<Received<M::Reply>, Status>
    where
        S: Handler<M>,
    {
        self.with_retries::<M, _>(|client| async move { client.call_method::<M>(request).await })
            .await
    }

    /// Makes an `attempt` of the method `M` at each holder that is found, until one is final.
    async fn with_retries<M: Method, F>(
        &self,
        attempt: impl Fn(Client<S>) -> F,
    ) -> Result<Received<M::Reply>, Status>
    where
        F: Future<Output = Result<Received<M::Reply>, Status>>,
    {
        let mut retries = Retries::new(&self.router, self.timeout);
        let mut hint = None;
        let mut lacks_hints = false;
        let mut has_run = false;

        let failure = loop {
            if let Some(Target { peer, may_redirect }) = self.router.target(self.slot, hint.take())
            {
                let client = match self.router.client::<S>(peer) {
                    Ok(client) => client.with_options(self.options.clone()).until(retries.deadline),
                    Err(ended) => break ended,
                };

                // The question travels beside the attempt. Between two attempts, it would delay a
                // call to a holder that is only loading its state.
                let asked = (lacks_hints && may_redirect).then_some(peer);
                let mut question = pin!(maybe_done(self.ask_hint(asked, retries.deadline)));
                let ask = async {
                    question.as_mut().await;
                    pending().await
                };
                let status = match or(attempt(client), ask).await {
                    Ok(reply) => return Ok(reply),
                    Err(status) => status,
                };

                match status.app_error::<NotHolder>() {
                    Some(NotHolder { hint: None }) if may_redirect => {
                        question.as_mut().await;
                        hint = question.take_output().flatten();
                        lacks_hints = true;
                    }
                    Some(refusal) if may_redirect => hint = refusal.hint,
                    Some(_) => {}
                    None if is_repeated::<M>(&status) => has_run |= status.may_have_run(),
                    None => break status,
                }
                retries.note_failure(peer, status);
            }

            if !retries.pause().await {
                break retries.no_holder(self.slot);
            }
        };

        self.router.runtime().cooperate().await;
        Err(if has_run { failure.having_run() } else { failure })
    }

    /// Returns the likely holder according to `peer`. Without a peer, it returns `None` at once.
    async fn ask_hint(&self, peer: Option<NodeId>, deadline: Instant) -> Option<NodeId> {
        self.router.hints(peer?, [self.slot].into(), deadline).await.remove(&self.slot)
    }
}

impl<S: Service> Route<S> for SlotClient<S> {
    async fn route<M: Method>(&self, request: &M::Request) -> Result<Received<M::Reply>, Status>
    where
        S: Handler<M>,
    {
        self.call_method::<M>(request).await
    }
}

impl<S: Service> RouteViews for SlotClient<S> {
    type Service = S;

    async fn route_view<M: Method<Request: Payload>>(
        &self,
        request: &View<M::Request>,
    ) -> Result<Received<M::Reply>, Status>
    where
        S: Handler<M>,
    {
        self.with_retries::<M, _>(|client| async move { client.route_view::<M>(request).await })
            .await
    }
}

/// Returns whether a call of `M` that has failed with `status` is tried again.
fn is_repeated<M: Method>(status: &Status) -> bool {
    has_missed_holder(status) || (M::IDEMPOTENT && is_lost(status))
}
