//! [`Balanced`]: a client that calls the member that a selector chooses, and retries a failed call
//! on another member.
//!
//! Two pure modules decide: [`fitness`] ranks a member for a call, and [`attempts`] says what a
//! call does next. The loop in [`steps`] does it.

mod attempts;
mod chooser;
mod dial_wait;
mod failures;
mod first_join;
mod fitness;
mod inputs;
mod method_check;
mod notice;
mod search;
mod selection;
mod steps;

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::task::Context;
use std::time::Duration;

use chinwag_core::__driver::drain::Phase;
use chinwag_core::rpc::Status;
use chinwag_core::select::{NodeSelector, Rendezvous};
use chinwag_core::time::Instant;

use self::attempts::{Attempts, Kind, Rules};
use self::chooser::{Attempt, Chooser};
pub(super) use self::method_check::{Asked, check as check_method};
pub(crate) use self::notice::announce;
use self::steps::next_member;
use crate::balance::balancer::Outcome;
use crate::base::limits::RETRY_ATTEMPTS_DEFAULT;
use crate::base::runtime::{Alarm, BoxFuture};
use crate::call::group::Group;
use crate::call::options::{CallOptions, call_options};
use crate::call::outbound::OutboundRequest;
use crate::call::reply::Reply;
use crate::call::request::Request;
use crate::call::request_body::{Envelope, RequestBody};
use crate::call::route::{Route, StreamRoute};
use crate::call::sending::Sending;
use crate::call::source::{Encode, Source};
use crate::call::stream_call::{self, StreamCall};
use crate::call::target::Target;
use crate::link::call::Call;
use crate::link::subscriptions::KeyRoute;
use crate::message::answer::ReplyParts;
use crate::message::member_fault;
use crate::message::method::{Message, Method, Received, Streaming, stream_fingerprint};
use crate::serve::service::{Handler, Service, StreamHandler};

/// The least time for which a call waits for one member before it moves to another.
const MOVE_WAIT_MIN: Duration = Duration::from_millis(50);

/// A client that chooses a member for each call to the service `S`, and retries a failed call on
/// another member when that is safe. Get it from [`Node::balanced`](crate::Node::balanced).
///
/// Usually, wrap it in the client that [`#[service]`](crate::service) generates, and keep the
/// generated client for all your calls:
///
/// ```
/// use std::time::Duration;
///
/// use chinwag::tokio::Node;
/// use chinwag::{Status, service};
///
/// struct Shop;
///
/// #[service(name = "shop")]
/// impl Shop {
///     #[method(name = "price", idempotent)] // retried even if its member dies during the call
///     async fn price(&self, count: u32) -> u32 { 7 * count }
/// }
///
/// async fn print_prices(node: &Node) -> Result<(), Status> {
///     let shop = ShopClient(node.balanced().timeout(Duration::from_secs(2)));
///     for count in 1..=3 {
///         println!("{}", *shop.price(count).await?); // each call chooses a member
///     }
///     Ok(())
/// }
/// ```
///
/// By default, it calls the other members in turn, whatever their data centres. A
/// [`selector`](Self::selector) sets another rule for choosing.
/// [`including_local`](Self::including_local) lets the client call its own node too,
/// [`among`](Self::among) restricts it to a group of members, and [`by_key`](Self::by_key) sends
/// the calls for one key to the same member.
///
/// # The choice of a member
///
/// The node remembers how its recent calls went, and all its balanced clients share that knowledge.
/// They call these members only if no better member is left:
///
/// - A member that has lacked the service or the method, until the node learns that the member has
///   it now.
/// - A member to which the last attempt to connect has failed or was slow.
/// - A *silent* member, which has sent nothing on its connection although the node has pinged it.
/// - A *sick* member, on which the recent calls of the method have all failed or still hang. It
///   gets a trial call now and then, to show whether it has recovered.
///
/// A missed deadline counts towards sickness. An `AppError` does not, because the request may be at
/// fault. The exception is an error of the store that is [due to the member](Service::NEEDS), as
/// when that member alone is cut off from the store's replicas.
///
/// A slow member gets fewer calls. A member that fails quickly could look fast, so the client also
/// counts error replies. If a reply can hold an error, declare it with `reply = Result<T, E>`, so
/// that the client recognises an `Err`. Such a reply makes no member sick.
///
/// Streams and calls by key still go to sick and slow members, but they avoid silent ones. If a
/// selector [allows no ejection](NodeSelector::allows_ejection), the client calls the member that
/// the selector chooses, even if that member is sick, slow or silent.
///
/// If the chosen member has no capacity, the call waits. While it waits, it may move to a member
/// that has capacity.
///
/// # Retries
///
/// A failed call is retried on another member in three cases:
///
/// - No handler has run, which means that [`Status::may_have_run`] is `false`.
/// - The method is [`IDEMPOTENT`](Message::IDEMPOTENT), and the call has failed with
///   `ConnectionLost`, `PeerGone`, `Unavailable` or `Overloaded`. That includes a handler that
///   returns one of these codes.
/// - The method is idempotent and [needs](Service::NEEDS) the store, and its handler has returned
///   an error of the store that is due to the member.
///
/// A call is never retried after `TooLarge`, `PermissionDenied`, `Cancelled` or `DeadlineExceeded`.
/// A call [by key](Self::by_key) is retried in fewer cases than others.
///
/// All [`attempts`](Self::attempts) of a call share one deadline. Retries could make an overload
/// worse, so those that add to the members' work are limited to [a
/// share](crate::limits::RETRIES_PERCENT) of all calls.
///
/// [The protocol] has the exact rules and their thresholds.
///
/// [The protocol]: https://github.com/chinwag-rs/chinwag/blob/main/docs/protocol.md#518-balanced-calls
pub struct Balanced<S> {
    target: Target,
    policy: Policy,
    /// The group of members that may be called. `None` means all members.
    group: Option<Group>,
    includes_local: bool,
    attempts: u32,
    service: PhantomData<fn() -> S>,
}

/// The rule by which a client chooses members.
#[derive(Clone)]
enum Policy {
    OfNode,
    Selector(Arc<dyn NodeSelector>),
    Key(Rendezvous),
}

impl Policy {
    /// Returns the client's selector, or `None` if it uses the node's.
    #[inline]
    fn selector(&self) -> Option<&dyn NodeSelector> {
        match self {
            Self::OfNode => None,
            Self::Selector(selector) => Some(&**selector),
            Self::Key(ranking) => Some(ranking),
        }
    }
}

call_options!(Balanced);

impl<S: Service> Balanced<S> {
    /// Creates a client with the default settings. `target.peer` is ignored, because each attempt
    /// chooses its own member.
    pub(crate) fn new(target: Target) -> Self {
        Self {
            target: Target { is_balanced: true, ..target },
            policy: Policy::OfNode,
            group: None,
            includes_local: false,
            attempts: RETRY_ATTEMPTS_DEFAULT,
            service: PhantomData,
        }
    }

    /// Sets the *selector*, which is the rule that chooses a member for each call. The default is
    /// the [node's selector](crate::Node::set_selector). If the program has set neither, calls go
    /// to the members in turn.
    ///
    /// If the selector has a fixed order, retries follow that order. To call the owner of a key,
    /// use [`by_key`](Self::by_key), and not the selector [`Rendezvous`]. With that selector alone,
    /// the client would skip its own node even for the keys that this node owns.
    #[must_use]
    pub fn selector(mut self, selector: impl NodeSelector + 'static) -> Self {
        self.policy = Policy::Selector(Arc::new(selector));
        self
    }

    /// Returns a clone of this client that calls the *owner* of `key`: the member that a hash of
    /// the key picks, which may be this node. The clone ignores any selector. This method is cheap
    /// enough to call for each request.
    ///
    /// ```
    /// use chinwag::{Balanced, Status, service};
    ///
    /// struct Users;
    ///
    /// #[service(name = "users")]
    /// impl Users {
    ///     #[method(name = "visit")]
    ///     async fn visit(&self, name: String) {}
    /// }
    ///
    /// async fn visit(users: &Balanced<Users>, name: &str) -> Result<(), Status> {
    ///     UsersClient(users.by_key(name)).visit(name.into()).await?;
    ///     Ok(())
    /// }
    /// ```
    ///
    /// The client ranks the members for the key as [`Node::owners`](crate::Node::owners) does, and
    /// calls the first one that has the service. With [`among`](Self::among), it ranks only the
    /// group's members. Once the members and their services have not changed for 5 s, all nodes and
    /// guests call the same member. A node that has announced its leave no longer chooses itself,
    /// unless no other member is left.
    ///
    /// **The owner is not exclusive.** If the owner is overloaded, unreachable or
    /// [silent](Self#the-choice-of-a-member), the call goes to the next member in rank. Two nodes
    /// with different member lists can also choose different owners. If only one node may serve a
    /// key at a time, use the slots of `chinwag::leases`.
    ///
    /// # When a call stays with the owner
    ///
    /// A key has one owner for all methods of the service, because one method could otherwise miss
    /// what another has written. So in these cases the call fails, and does not go to the next
    /// member:
    ///
    /// - The owner lacks the method (`UnknownMethod`), or has other types for it
    ///   (`SchemaMismatch`).
    /// - An interceptor refuses the call. But the call does move if the refusal's code says that
    ///   the owner is absent or overloaded, as `Unavailable` and `Overloaded` do.
    /// - The owner refuses the method because a condition that it [needs](crate::Service::NEEDS) is
    ///   unmet, but still serves other methods. The key does move if the owner refuses all methods,
    ///   or is still in its set-up.
    /// - The owner is sick, which means that its handlers fail or hang.
    ///
    /// # Before the first join
    ///
    /// A node that has never joined knows no other member, and would take every key for its own. So
    /// a call waits for the node's first join, within its timeout, or for 5 s if it has none. If
    /// the node has not joined by then, the call fails without being sent. A node without seeds, or
    /// with only itself as a seed, is a cluster of one, and does not wait.
    ///
    /// # Streams
    ///
    /// A [subscription](Streaming::IS_SUBSCRIPTION) ends when its key moves to another owner. Any
    /// other stream stays with the member on which it was opened.
    #[must_use]
    pub fn by_key(&self, key: impl AsRef<[u8]>) -> Self {
        Self { policy: Policy::Key(Rendezvous::new(key.as_ref())), ..self.clone() }
    }

    /// Restricts calls to the members of `group`.
    #[must_use]
    pub fn among(mut self, group: &Group) -> Self {
        self.group = Some(group.clone());
        self
    }

    /// Lets the client call this node too. The selector then treats the node like any other member
    /// of its data centre. With [`among`](Balanced::among), the node is called only if it is in the
    /// group. On a guest, this method has no effect, because a guest has no services.
    ///
    /// A node that is leaving or was evicted can still choose itself, but only until its running
    /// handlers have ended and its [guards](crate::Node::work_guard) are dropped.
    #[must_use]
    pub fn including_local(mut self) -> Self {
        self.includes_local = true;
        self
    }

    /// Sets the maximum number of attempts per call, including the first. 0 counts as 1. The
    /// default is [`RETRY_ATTEMPTS_DEFAULT`].
    ///
    /// During a rollout, many members may be unable to take a call. So these members do not use up
    /// an attempt:
    ///
    /// - members that lack the service or the method;
    /// - members that have never yet met a condition that the method [needs](Service::NEEDS);
    /// - up to 32 members that are leaving.
    ///
    /// With a limit below the default, those members do use up attempts, unless the call is a
    /// stream that sends chunks. A call can then fail while the node is still learning which
    /// members have the service. To avoid that, mark the members that have the service in their
    /// metadata, and call only them with [`among`](Self::among).
    #[must_use]
    pub fn attempts(mut self, attempts: u32) -> Self {
        self.attempts = attempts.max(1);
        self
    }

    /// Calls a member that the selector chooses, retries as described for this type, and returns
    /// the reply.
    ///
    /// # Errors
    /// The status of the last attempt. An attempt on a member that lacks the method is reported
    /// only if all tried members lack it. The code is `Unavailable` if there is no member to call.
    /// [`Status::may_have_run`] is `true` if a handler may have run in any attempt.
    ///
    /// Suppose that one member answers `UnknownMethod`, and the last attempt fails with
    /// `UnknownService`, `Unavailable` or `PeerGone`. If no handler has run, the call returns
    /// `UnknownMethod`, so that you can fall back to an older method which that member has.
    pub async fn call<M: Message>(&self, message: &M) -> Result<Received<M::Reply>, Status>
    where
        S: Handler<M>,
    {
        self.call_method::<M>(message).await
    }

    /// Calls like [`Balanced::call`], but accepts any [`Method`].
    ///
    /// # Errors
    /// As [`Balanced::call`].
    pub async fn call_method<M: Method>(
        &self,
        request: &M::Request,
    ) -> Result<Received<M::Reply>, Status>
    where
        S: Handler<M>,
    {
        self.call_body::<M, _>(RequestBody::Value(request), Envelope::of, |reply| reply.body).await
    }

    /// Returns a builder for one call or stream of any [`Method`]. Use the builder to add headers
    /// and attachments to the request, or to read those of the reply.
    pub fn request<'a, M: Method>(&'a self, body: &'a M::Request) -> Request<'a, Self, M> {
        Request::new(self, body)
    }

    /// Sends `request` to one member after another, and returns the part of the first reply that
    /// `keep` selects. Fails when `Attempts` allows no further retry.
    ///
    /// `envelope` is a function, so that the future of a plain call needs no room for it.
    async fn call_body<M: Method, R>(
        &self,
        request: RequestBody<'_, M>,
        envelope: impl FnOnce(&CallOptions) -> Envelope,
        keep: impl FnOnce(Reply<M>) -> R,
    ) -> Result<R, Status> {
        let mut outbound = request.packed::<S>(envelope(&self.target.options))?;
        // A retry encodes the request again.
        let request = request.encoder();

        let kind = if M::IDEMPOTENT { Kind::Idempotent } else { Kind::AtMostOnce };
        let rules = self.rules(kind);

        let runtime = &self.target.shared.node.runtime;
        let mut now = runtime.now();
        let deadline = self.target.deadline(now.mono);
        if self.awaits_first_join() {
            // The body cannot stay in the scratch buffer during a wait.
            outbound.body.share();
            // Boxed, so that this rare path does not enlarge the future of every call.
            Box::pin(first_join::wait(&self.target, &outbound, deadline)).await?;
            now = runtime.now();
        }

        let chooser = Chooser::new(self, &outbound, rules);
        chooser.begin_call(&self.target.shared, now);
        let mut attempts = Attempts::new(now.mono, rules, deadline);

        let mut first = match chooser.begin_at_once(now) {
            Ok(attempt) => {
                attempts.handle_sent_at_once();
                Some(attempt)
            }
            Err(picked) => {
                attempts.handle_first_pick(picked);
                // The search for a member may wait too.
                outbound.body.share();
                None
            }
        };

        loop {
            let mut attempt = match first.take() {
                Some(attempt) => attempt,
                None => {
                    let next = next_member(&mut attempts, &chooser, &self.target, &outbound);
                    chooser.begin(next.await?)
                }
            };

            let result = self.send(&mut attempt, &chooser, &mut outbound, request, &attempts).await;
            chooser.note_answer(&attempt, result.as_ref().err());
            let result = result.and_then(Reply::receive);
            if let Some(observation) = attempt.observation {
                observation.end(outcome_of::<M>(&result));
            }

            match result {
                Ok(reply) => return Ok(keep(reply)),
                Err(status) => attempts.handle_failure(attempt.member, status),
            }
        }
    }

    /// Opens a streaming call on some member, as [`Client::open`](crate::Client::open) does.
    ///
    /// Suppose that the member refuses the call before its handler runs. If the caller sends no
    /// chunks, as in a download, the call moves to another member.
    ///
    /// An *upload*, which is a call that sends chunks, cannot move, because the chunks that it has
    /// sent would be lost. So before this node's first upload of a method to a member, `open` asks
    /// whether the member has the method, and chooses another member if not. The question takes one
    /// round trip, and is asked again after the member has restarted. The member can still refuse
    /// the upload if it has removed the service since, or has just begun to leave. The handler has
    /// then not run, so you can open the upload again.
    ///
    /// A loop that keeps opening a stream which no member serves should not ask every member each
    /// time. So an upload asks only one of the members that have lacked the method in the last 3 s,
    /// or two if only some of them have the service. It asks the members that have lacked the
    /// method before that time all at once. A subscription also skips the members that have lacked
    /// the method recently, but only if another subscription has just found no member to serve it.
    ///
    /// # Errors
    /// As [`Balanced::call`].
    pub async fn open<M: Streaming<Request = M>>(
        &self,
        request: &M,
    ) -> Result<StreamCall<M>, Status>
    where
        S: StreamHandler<M>,
    {
        self.request::<M>(request).open().await
    }

    pub(super) async fn open_body<M: Streaming>(
        &self,
        request: RequestBody<'_, M>,
        envelope: Envelope,
    ) -> Result<StreamCall<M>, Status> {
        if !M::IS_SUBSCRIPTION {
            return self.open_stream(request, envelope).await;
        }
        let client = Self { target: self.target.for_subscription(), ..self.clone() };
        client.target.subscribe(client.open_stream(request, envelope)).await
    }

    async fn open_stream<M: Streaming>(
        &self,
        request: RequestBody<'_, M>,
        envelope: Envelope,
    ) -> Result<StreamCall<M>, Status> {
        let mut outbound = request.outbound::<S>(envelope)?;
        outbound.fingerprint = stream_fingerprint::<M>();

        let runtime = &self.target.shared.node.runtime;
        let mut now = runtime.now().mono;
        let deadline = self.target.deadline(now);
        if self.awaits_first_join() {
            first_join::wait(&self.target, &outbound, deadline).await?;
            now = runtime.now().mono;
        }

        let attempts = Attempts::new(now, self.stream_rules::<M>(), deadline);
        self.clone().open_next(outbound, attempts).await
    }

    /// Opens the streaming call on the next member, and retries while `attempts` allows it. The
    /// future is boxed because it is recursive: the returned call runs this function again if its
    /// member refuses it.
    fn open_next<M: Streaming>(
        self,
        request: OutboundRequest,
        mut attempts: Attempts,
    ) -> BoxFuture<Result<StreamCall<M>, Status>> {
        Box::pin(async move {
            let chooser = Chooser::new(&self, &request, self.stream_rules::<M>());
            if attempts.last_failure().is_none() {
                chooser.begin_call(&self.target.shared, chooser.now());
            }

            loop {
                let member = next_member(&mut attempts, &chooser, &self.target, &request).await?;
                let mut target = self.target.at(member);
                target.end_all_at(attempts.deadline());

                // An upload was admitted before its check.
                let admitted =
                    if M::SHAPE.streams_in { Ok(()) } else { target.admit_stream().await };
                let key = if M::IS_SUBSCRIPTION { self.key_route() } else { None };
                match admitted.and_then(|()| stream_call::open::<M>(&target, request.clone(), key))
                {
                    // An upload cannot move, because the chunks that it has sent would be lost.
                    Ok(call) if M::SHAPE.streams_in => return Ok(call),
                    Ok(call) => {
                        return Ok(call.when_refused(move |status| {
                            attempts.handle_failure(member, status);
                            self.open_next(request, attempts)
                        }));
                    }
                    Err(status) => attempts.handle_failure(member, status),
                }
            }
        })
    }

    fn stream_rules<M: Streaming>(&self) -> Rules {
        if M::SHAPE.streams_in {
            self.rules(Kind::Upload)
        } else if M::IS_SUBSCRIPTION {
            self.rules(Kind::Subscription)
        } else {
            self.rules(Kind::AtMostOnce)
        }
    }

    /// Sends one attempt of a unary call, and returns the result. Each time the call has waited
    /// unsent for `room_wait_max` or half of its remaining time, `attempt` moves to a healthy,
    /// untried member for which no call is waiting, if any.
    async fn send<'a>(
        &self,
        attempt: &mut Attempt<'a>,
        chooser: &'a Chooser<'_>,
        outbound: &mut OutboundRequest,
        message: &dyn Encode,
        attempts: &Attempts,
    ) -> Result<ReplyParts, Status> {
        let deadline = attempts.deadline();
        let tried = attempts.tried();
        let node = &self.target.shared.node;

        loop {
            // The body is dropped once a connection has taken it, so a retry encodes it again.
            if outbound.body.is_empty() {
                outbound.body = message.encode_request()?;
            }

            let member = attempt.member;
            let mut target = self.target.at(member);
            // All attempts share one deadline, so a move or a retry does not restart the timeout.
            target.end_all_at(deadline);

            // `waiting` creates the timer when it first runs. It sets `next` if it withdraws the
            // call in order to move it.
            let mut timer = None;
            let mut next = None;
            let mut waiting = |call: &Call, cx: &mut Context<'_>| {
                let (alarm, move_at) = timer.get_or_insert_with(|| {
                    (Alarm::new(&*node.runtime), Some(self.next_move_at(deadline)))
                });
                while move_at.is_some() && alarm.poll(cx, *move_at).is_ready() {
                    if !call.is_waiting() {
                        // The request has been sent and may run, so the call can no longer move.
                        *move_at = None;
                    } else if let Some(roomy) = chooser.choose_roomy(member, tried)
                        && call.withdraw()
                    {
                        next = Some(roomy);
                        *move_at = None;
                    } else {
                        *move_at = Some(self.next_move_at(deadline));
                    }
                }
            };
            let result = Sending::new(&target, Source::own(outbound, message), Some(&mut waiting))
                .beginning_at(attempt.begun, chooser.meter)
                .await;

            // A withdrawn call ends as never sent. It moves without using another attempt.
            let Some(next) = next else { return result };
            *attempt = chooser.begin(next);
        }
    }
}

impl<S> Balanced<S> {
    #[inline]
    fn rules(&self, kind: Kind) -> Rules {
        Rules { kind, attempts_max: self.attempts, is_by_key: self.is_by_key() }
    }

    #[inline]
    fn is_by_key(&self) -> bool {
        matches!(self.policy, Policy::Key(_))
    }

    /// Returns when a call that waits for a member's capacity next looks for another member.
    fn next_move_at(&self, deadline: Option<Instant>) -> Instant {
        let node = &self.target.shared.node;
        let now = node.runtime.now().mono;

        // A call with a short timeout must move while it still has time.
        let half = deadline.map_or(Duration::MAX, |deadline| deadline.since(now) / 2);
        now + node.rpc.room_wait_max.min(half.max(MOVE_WAIT_MIN))
    }

    /// Returns whether a call must wait until the node has joined.
    #[inline]
    fn awaits_first_join(&self) -> bool {
        self.is_by_key() && first_join::is_awaited(&self.target.shared)
    }

    /// Returns what a subscription needs in order to follow this client's key, if it has one.
    fn key_route(&self) -> Option<KeyRoute> {
        let Policy::Key(ranking) = self.policy else { return None };
        let shared = self.target.shared.clone();
        let group = self.group.clone();
        let members = move || match &group {
            Some(group) => group.topology(),
            None => shared.view.topology().clone(),
        };
        Some(KeyRoute { ranking, members: Box::new(members) })
    }

    /// Returns whether a call that begins now may go to this node.
    fn may_choose_local(&self) -> bool {
        let includes_local = self.includes_local || self.is_by_key();
        includes_local && !self.target.shared.node.life.has_reached_or_ended(Phase::WorkEnded)
    }
}

/// Returns what the `result` of an attempt shows about the health of its member.
#[inline]
fn outcome_of<M: Method>(result: &Result<Reply<M>, Status>) -> Outcome {
    match (result, M::__IS_ERROR) {
        // The member has marked this error as its own fault (docs/protocol.md §5.5.7).
        (Err(status), _) if member_fault::is_marked(status) => Outcome::Failure,
        (Err(status), _) => Outcome::of(status),
        // The method declares no way to recognise errors, so this reply may hide one.
        (Ok(_), None) => Outcome::OpaqueReply,
        (Ok(reply), Some(is_error)) if is_error(&reply.body) => Outcome::RequestError,
        (Ok(_), Some(_)) => Outcome::Success,
    }
}

impl<S: Service> Route for Balanced<S> {
    type Service = S;

    fn options(&self) -> &CallOptions {
        &self.target.options
    }

    fn route<M: Method>(
        &self,
        request: Request<'_, Self, M>,
    ) -> impl Future<Output = Result<Reply<M>, Status>> + Send
    where
        S: Handler<M>,
    {
        let Request { body, envelope, .. } = request;
        self.call_body(body, |_| envelope, |reply| reply)
    }

    fn route_body<M: Method>(
        &self,
        body: &M::Request,
    ) -> impl Future<Output = Result<Received<M::Reply>, Status>> + Send
    where
        S: Handler<M>,
    {
        self.call_method::<M>(body)
    }
}

impl<S: Service> StreamRoute for Balanced<S> {
    async fn route_stream<M: Streaming>(&self, body: &M::Request) -> Result<StreamCall<M>, Status>
    where
        S: StreamHandler<M>,
    {
        self.request::<M>(body).open().await
    }
}

impl<S> Clone for Balanced<S> {
    fn clone(&self) -> Self {
        Self {
            target: self.target.clone(),
            policy: self.policy.clone(),
            group: self.group.clone(),
            includes_local: self.includes_local,
            attempts: self.attempts,
            service: PhantomData,
        }
    }
}

impl<S> fmt::Debug for Balanced<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Balanced").field("attempts", &self.attempts).finish_non_exhaustive()
    }
}
