//! [`SlotClient`]: calls to the holder of a key.

mod streams;

use std::future::pending;
use std::marker::PhantomData;
use std::pin::pin;
use std::time::Duration;

use chinwag::client::{CallOptions, Reply, Request, Route, StreamCall, StreamRoute};
use chinwag::error::HeadersError;
use chinwag::extension::send_until;
use chinwag::messages::{Message, Method, Received, Streaming};
use chinwag::monitoring::TraceContext;
use chinwag::protocol::time::Instant;
use chinwag::server::{Handler, StreamHandler};
use chinwag::{Client, NodeId, Service, Status};
use futures_lite::future::or;
use futures_util::future::maybe_done;

use self::streams::Opening;
use crate::error::NotHolder;
use crate::moves::{self, MovePolicy};
use crate::retries::{Retries, has_missed_holder, is_lost, timeout_default};
use crate::route::{Router, Target};
use crate::shared::ended;

/// A client for the service `S` on whichever node holds one slot, from
/// [`Slots::client`](crate::Slots::client).
///
/// A call is retried at the current holder while the handler returns [`NotHolder`], or the called
/// node is gone or leaving. A call that may have run is retried only if its method is idempotent.
///
/// The client that `#[service]` generates wraps it: `CountersClient(slots.client(key)).add(..)`.
/// [`by_view`](chinwag::ByView) sends a view as the request.
///
/// # Calls follow the lease
///
/// Once another node holds the slot, an open call to the former holder ends as `Unavailable`, and
/// an idempotent one is repeated at the new holder. This does not wait for the member list: a call
/// that has been open for an eighth of the term asks the nodes who holds its slot, and goes on
/// asking at that interval. All calls to one node share these questions.
///
/// A call that cannot be repeated waits for a former holder that still answers: for 5 s, or for
/// 1.25 terms if that is longer. So a rollout does not cut off a handler that is about to reply.
///
/// If only the link from this node to the holder is cut, calls fail until that link works again.
/// The holder keeps the slot while it reaches most voters, and no other node relays the calls.
///
/// This client has no one-way messages.
#[derive(Debug)]
pub struct SlotClient<S> {
    router: Router,
    slot: u32,
    /// The time limit of a call with all its attempts, unless it is the default. `Duration::MAX`
    /// means none.
    timeout: Option<Duration>,
    /// The deadline from `until`, which outlasts a change of the options.
    deadline: Option<Instant>,
    /// The span from `traced`, which does too.
    parent: Option<TraceContext>,
    /// The options of each attempt. Their deadline ends the whole call.
    options: CallOptions,
    service: PhantomData<fn() -> S>,
}

impl<S: Service> SlotClient<S> {
    pub(crate) fn new(router: Router, slot: u32) -> Self {
        let timeout = None;
        let options = CallOptions::new().without_timeout();
        Self { router, slot, timeout, deadline: None, parent: None, options, service: PhantomData }
    }

    /// Sets the time limit of a call, including all retries. The default is long enough for a dead
    /// holder to be replaced: 10 s, or 2.5 terms if that is longer.
    #[must_use]
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout: Some(timeout), ..self }
    }

    /// Lets calls wait until a holder answers, or the caller's node ends. A deadline still applies.
    #[must_use]
    pub fn without_timeout(self) -> Self {
        Self { timeout: Some(Duration::MAX), options: self.options.without_timeout(), ..self }
    }

    /// Ends calls at `deadline` at the latest, including all retries: see [`CallOptions::until`].
    #[must_use]
    pub fn until(self, deadline: Instant) -> Self {
        let earliest = self.deadline.map_or(deadline, |earlier| earlier.min(deadline));
        Self { deadline: Some(earliest), ..self }
    }

    /// Makes calls yield to the others of their connection: see [`CallOptions::background`].
    #[must_use]
    pub fn background(self) -> Self {
        Self { options: self.options.background(), ..self }
    }

    /// Sets the parent span of the calls: see [`CallOptions::traced`].
    #[must_use]
    pub fn traced(self, parent: TraceContext) -> Self {
        Self { parent: Some(parent), ..self }
    }

    /// Adds a header to each call.
    ///
    /// # Errors
    /// As [`CallOptions::header`].
    pub fn header(self, key: &str, value: &[u8]) -> Result<Self, HeadersError> {
        Ok(Self { options: self.options.header(key, value)?, ..self })
    }

    /// Sets a header of each call, and replaces an earlier value of `key`.
    ///
    /// # Errors
    /// As [`CallOptions::set_header`].
    pub fn set_header(self, key: &str, value: &[u8]) -> Result<Self, HeadersError> {
        Ok(Self { options: self.options.set_header(key, value)?, ..self })
    }

    /// Replaces the headers, the class and any earlier options. The timeout in `options` applies to
    /// each attempt, and their deadline to the whole call. The effects of
    /// [`timeout`](Self::timeout), [`until`](Self::until) and [`traced`](Self::traced) stay.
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
        self.route_body::<M>(request).await
    }

    /// Returns a builder for one call of any [`Method`]. It can add headers and attachments, and
    /// returns those of the reply.
    pub fn request<'a, M: Method>(&'a self, body: &'a M::Request) -> Request<'a, Self, M> {
        Request::new(self, body)
    }

    /// Opens a streaming call at the node that holds the slot. It first asks which node that is,
    /// which takes a round trip, and waits while the slot is vacant. If the caller sends no chunks,
    /// and the handler returns [`NotHolder`] before its first chunk, the call is opened again.
    ///
    /// A [subscription](Streaming::IS_SUBSCRIPTION) ends as `Unavailable` when the lease under
    /// which it was opened is over, even if its handler never looks at the slot. The caller notices
    /// that within about an eighth of the term. If the holder is silent, the subscription lasts
    /// until another node holds the slot, or the holder is gone. Open it again in a loop, which
    /// needs no pause. The default time limit applies only to its wait for a holder.
    ///
    /// Any other stream has the time limit of a call, and [follows the
    /// lease](Self#calls-follow-the-lease) like a call that cannot be repeated.
    ///
    /// An open stream counts as a clone of the client's [`Slots`](crate::Slots) or
    /// [`GuestSlots`](crate::GuestSlots).
    ///
    /// # Errors
    /// `Unavailable` if no holder was found in time, and otherwise as [`Client::open`].
    pub async fn open<M: Streaming<Request = M>>(
        &self,
        request: &M,
    ) -> Result<StreamCall<M>, Status>
    where
        S: StreamHandler<M>,
    {
        self.route_stream::<M>(request).await
    }

    /// Returns the time that a call may take if it begins now.
    fn time_limit(&self) -> Duration {
        let timeout = self.timeout.unwrap_or_else(|| timeout_default(self.router.term()));
        let Some(deadline) = self.deadline() else { return timeout };
        timeout.min(deadline.since(self.router.runtime().now().mono))
    }

    fn deadline(&self) -> Option<Instant> {
        self.deadline.into_iter().chain(self.options.deadline()).min()
    }

    /// Waits until the attempt of `M` at `peer` should end, and returns the slot's new holder.
    async fn successor<M: Method>(&self, peer: NodeId) -> NodeId {
        let policy = if M::IDEMPOTENT { MovePolicy::End } else { MovePolicy::Wait };
        moves::successor(&self.router, peer, self.slot, policy).await
    }

    /// Returns the client for an attempt at `peer`, or an error if the caller has ended.
    fn client(&self, peer: NodeId, deadline: Instant) -> Result<Client<S>, Status> {
        let mut client = self.router.client(peer)?.with_options(self.options.clone());
        if let Some(parent) = self.parent {
            client = client.traced(parent);
        }
        Ok(if deadline == Instant::FAR_FUTURE { client } else { client.until(deadline) })
    }

    /// Returns the likely holder according to `peer`. Without a peer, it returns `None` at once.
    async fn ask_hint(&self, peer: Option<NodeId>, deadline: Instant) -> Option<NodeId> {
        self.router.hints(peer?, [self.slot].into(), deadline).await.remove(&self.slot)
    }
}

impl<S: Service> Route for SlotClient<S> {
    type Service = S;

    fn options(&self) -> &CallOptions {
        &self.options
    }

    /// Makes an attempt at each holder that is found, until one is final.
    async fn route<M: Method>(&self, request: Request<'_, Self, M>) -> Result<Reply<M>, Status>
    where
        S: Handler<M>,
    {
        let mut retries = Retries::new(&self.router, self.time_limit());
        let mut hint = None;
        let mut lacks_hints = false;
        let mut has_run = false;

        let failure = loop {
            if let Some(Target { peer, may_redirect }) = self.router.target(self.slot, hint.take())
            {
                let client = match self.client(peer, retries.deadline) {
                    Ok(client) => client,
                    Err(status) => break status,
                };

                // The question travels beside the attempt. Between two attempts, it would delay a
                // call to a holder that is only loading its state.
                let asked = (lacks_hints && may_redirect).then_some(peer);
                let mut question = pin!(maybe_done(self.ask_hint(asked, retries.deadline)));
                let ask = async {
                    question.as_mut().await;
                    pending().await
                };
                let mut successor = None;
                let moved = async {
                    let holder = self.successor::<M>(peer).await;
                    successor = Some(holder);
                    moves::moved(holder)
                };
                let status = match or(send_until(request.via(&client), moved), ask).await {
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
                    None if is_repeated::<M>(&status) || (M::IDEMPOTENT && successor.is_some()) => {
                        has_run |= status.may_have_run();
                        hint = successor;
                    }
                    None => break status,
                }
                retries.note_failure(peer, status);
            } else if retries.deadline == Instant::FAR_FUTURE && self.router.runtime().has_ended() {
                // No deadline ends the search, and a node that has ended learns of no holder.
                break ended();
            }

            if !retries.pause().await {
                break retries.no_holder(self.slot);
            }
        };

        self.router.runtime().cooperate().await;
        Err(if has_run { failure.having_run() } else { failure })
    }
}

impl<S: Service> StreamRoute for SlotClient<S> {
    async fn route_stream<M: Streaming>(&self, body: &M::Request) -> Result<StreamCall<M>, Status>
    where
        S: StreamHandler<M>,
    {
        let opening = Opening::<S, M>::new(self, body)?;
        opening.run().await
    }
}

impl<S> Clone for SlotClient<S> {
    fn clone(&self) -> Self {
        Self { router: self.router.clone(), options: self.options.clone(), ..*self }
    }
}

/// Returns whether a call of `M` that has failed with `status` is tried again.
fn is_repeated<M: Method>(status: &Status) -> bool {
    has_missed_holder(status) || (M::IDEMPOTENT && is_lost(status))
}
