//! [`SlotClient`]: calls to the holder of a key.

use std::marker::PhantomData;
use std::time::Duration;

use chinwag::client::{CallOptions, Route, RouteViews};
use chinwag::cluster::State;
use chinwag::messages::{Message, Method, Payload, Received};
use chinwag::server::Handler;
use chinwag::{Client, Code, Service, Status, View};

use crate::error::NotHolder;
use crate::shared::ended;
use crate::slots::Slots;

/// A client for the service `S` on whichever node holds one slot; see [`Slots::client`].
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
    slots: Slots,
    slot: u32,
    timeout: Duration,
    options: CallOptions,
    service: PhantomData<fn() -> S>,
}

impl<S: Service> SlotClient<S> {
    pub(crate) fn new(slots: Slots, slot: u32) -> Self {
        let timeout = (slots.set().shared.term.0 * 5 / 2).max(Duration::from_secs(10));
        let options = CallOptions::new().without_timeout();
        Self { slots, slot, timeout, options, service: PhantomData }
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
        let set = self.slots.set();
        let slot = self.slot;
        let runtime = &set.shared.runtime;
        let pause_max = set.shared.term.window() / 8;
        let deadline = runtime.now().mono + self.timeout;

        let mut hint = None;
        let mut pause = Duration::from_millis(1);
        let mut has_run = false;
        let mut last = String::new();

        // The voters name a holder whose host is lost until its grants have expired.
        let is_alive =
            |id: &_| set.shared.member(*id).is_some_and(|member| member.state == State::Alive);

        let failure = loop {
            let own = set.held(slot).map(|_| runtime.id());
            // Follow at most one redirect in a row, so that nodes with outdated member lists cannot
            // redirect the call in a circle.
            let hinted = hint.take().filter(is_alive);
            let first = self.slots.holder(slot);

            if let Some(peer) = own.or(hinted).or(first) {
                let Ok(client) = set.shared.client::<S>(peer) else { break ended() };
                let client = client.with_options(self.options.clone()).until(deadline);
                let status = match attempt(client).await {
                    Ok(reply) => return Ok(reply),
                    Err(status) => status,
                };

                match status.app_error::<NotHolder>() {
                    Some(not_holder) => {
                        hint = if hinted.is_none() { not_holder.hint } else { None };
                    }
                    None if is_repeated::<M>(&status) => has_run |= status.may_have_run(),
                    None => break status,
                }
                last = format!("; the last attempt was at node {peer}: {status}");
            }

            // Stop if too little time is left for a reply. After a timeout, the caller could not
            // know whether the call has run.
            let reply_time = pause_max.min(self.timeout / 4);
            if runtime.now().mono + pause + reply_time >= deadline {
                let message = format!(
                    "no holder of slot {slot} of {:?} was found: one needs a node that competes \
                     with this count, and a majority of the voters (see `Leases::ready`){last}",
                    set.name
                );
                break Status::never_ran(Code::Unavailable, message);
            }

            runtime.sleep(pause).await;
            pause = (pause * 2).min(pause_max);
        };

        runtime.cooperate().await;
        Err(if has_run { failure.having_run() } else { failure })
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
    let is_lost = matches!(status.code, Code::PeerGone | Code::ConnectionLost);
    let is_absent = matches!(status.code, Code::Unavailable | Code::UnknownService);
    if status.may_have_run() { is_lost && M::IDEMPOTENT } else { is_lost || is_absent }
}
