//! [`Client`]: calls to one service of one member.

use std::fmt;
use std::marker::PhantomData;

use chinwag_core::id::NodeId;
use chinwag_core::rpc::{MailboxId, Status};

use crate::call::options::{CallOptions, call_options};
use crate::call::outbound::OutboundRequest;
use crate::call::reply::{Reply, receive};
use crate::call::request::Request;
use crate::call::request_body::{Envelope, RequestBody, packed};
use crate::call::route::{Route, StreamRoute};
use crate::call::source::Source;
use crate::call::stream_call::{self, StreamCall};
use crate::call::target::Target;
use crate::message::method::{Message, Method, Received, Streaming, stream_fingerprint};
use crate::serve::service::{Handler, Service, StreamHandler};

/// A client that calls the service `S` of one member. Get it from
/// [`Node::client`](crate::Node::client), or in a handler from
/// [`Context::client`](crate::Context::client). If any member can answer, use a
/// [`Balanced`](crate::Balanced) client instead.
///
/// A client is cheap to create, clone and configure, because it holds no connection. It does not
/// keep its node running, so its calls fail once the last handle of the node is dropped.
///
/// # Which method to use
///
/// Usually, wrap this client in the one that [`#[service]`](crate::service) generates, which has a
/// method for each handler: `ShopClient(node.client(peer)).price(3)`. Without a generated client,
/// choose a method from this table. Its first row covers most cases. A *one-way* message is a
/// request that gets no reply.
///
/// | case | call | one-way message | stream |
/// |---|---|---|---|
/// | the request is a [`Message`] | [`call`](Self::call) | [`send`](Self::send) | [`open`](Self::open) |
/// | the [`Method`] and its request are different types | [`call_method`](Self::call_method) | [`request`](Self::request) | [`request`](Self::request) |
/// | one request or reply has headers or attachments | [`request`](Self::request) | [`request`](Self::request) | [`request`](Self::request) |
/// | the sender cannot await | | [`one_way`](Self::one_way) | |
///
/// If the request is a [`View`](crate::View), call [`by_view`](crate::ByView) first.
///
/// # The connection
///
/// All clients of a node share one connection to the member, which also carries the member's calls
/// to this node. The first call that needs the connection opens it.
///
/// A connection allows only [so many](chinwag_core::rpc::Config::in_flight_max) open calls. Further
/// calls wait, at most until their deadlines. The clients with waiting calls take turns, so that a
/// busy client cannot starve the others. A client shares its turn with its clones, and their calls
/// begin in order. So if one task's calls must not delay another's, let each task create its own
/// client and keep it.
pub struct Client<S> {
    pub(super) target: Target,
    service: PhantomData<fn() -> S>,
}

call_options!(Client);

impl<S> Client<S> {
    pub(crate) fn new(target: Target) -> Self {
        Self { target, service: PhantomData }
    }

    /// Returns the id of the member that this client calls.
    pub fn peer(&self) -> NodeId {
        self.target.peer
    }
}

impl<S: Service> Client<S> {
    pub(super) const MAILBOX: MailboxId =
        if S::HAS_OWN_MAILBOX { MailboxId::of_service(S::NAME) } else { MailboxId::SHARED };

    /// Calls the member with `message`, and returns the reply. Dropping the future cancels the
    /// call: the member then drops the handler, but does not undo what the handler has done.
    ///
    /// # Errors
    /// The [`Status`] that the handler returned, or one that says why no reply arrived. Check
    /// [`Status::may_have_run`] before you repeat the call, or its handler could run twice.
    pub async fn call<M: Message>(&self, message: &M) -> Result<Received<M::Reply>, Status>
    where
        S: Handler<M>,
    {
        let mut outbound = self.packed::<M>(message)?;
        let arrived = self.target.send(Source::own(&mut outbound, message)).await?;
        receive::<M>(arrived.body)
    }

    /// Calls like [`Client::call`], but accepts any [`Method`].
    ///
    /// # Errors
    /// As [`Client::call`].
    pub async fn call_method<M: Method>(
        &self,
        request: &M::Request,
    ) -> Result<Received<M::Reply>, Status>
    where
        S: Handler<M>,
    {
        let mut outbound = self.packed::<M>(request)?;
        let arrived = self.target.send(Source::own(&mut outbound, request)).await?;
        receive::<M>(arrived.body)
    }

    /// Returns a builder for one call, one-way message or stream of any [`Method`]. Use the builder
    /// to add headers and attachments to the request, or to read those of the reply.
    pub fn request<'a, M: Method>(&'a self, body: &'a M::Request) -> Request<'a, Self, M> {
        Request::new(self, body)
    }

    /// Sends a one-way message, which gets no reply. Waits while the receiver has no capacity, and
    /// returns once this node has accepted the message for delivery. The receiver may not have the
    /// message yet.
    ///
    /// The message's handler starts exactly once, unless the receiver refuses the message, or
    /// either node drops the other from its member list. The receiver queues messages in a
    /// [mailbox](Service::HAS_OWN_MAILBOX), and starts their handlers in order. To learn whether
    /// all handlers have started, send the messages through a [`sender`](Self::sender), and flush
    /// it:
    ///
    /// ```
    /// # use chinwag::messages::{Layouts, Message};
    /// # use chinwag::server::Handler;
    /// # use chinwag::{Client, Status};
    /// # #[derive(rkyv::Archive, rkyv::Serialize)]
    /// # struct Line(u64);
    /// # impl Message for Line {
    /// #     type Reply = ();
    /// #     const NAME: &'static str = "line";
    /// #     const LAYOUTS: Layouts = Layouts::NONE;
    /// # }
    /// # async fn example<Log: Handler<Line>>(log: Client<Log>) -> Result<(), Status> {
    /// let mut log = log.sender();
    /// for number in 0..1_000_000 {
    ///     log.send(&Line(number)).await?;
    /// }
    /// log.flush().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// The message itself has no deadline, so the client's timeout and deadline limit only the wait
    /// for capacity. If the client sets no timeout, the node's default applies, and starts anew
    /// whenever the receiver makes progress. A send that fails or is dropped has sent nothing, so
    /// you can use it as a branch of `select!`.
    ///
    /// # Sending from a handler
    ///
    /// Suppose that the handlers of two full mailboxes send to each other. Each would wait for the
    /// other to make room. So inside a handler, `send` stops waiting once the receiver has made no
    /// progress for [`room_wait_max`](chinwag_core::rpc::Config::room_wait_max), and queues the
    /// message as [`Client::one_way`] does. Further handlers then queue their messages without
    /// waiting. They wait again once that first message has started its handler, and at least
    /// `room_wait_max` has passed.
    ///
    /// # Errors
    /// A [`Status`] that says why the message was not accepted: `DeadlineExceeded` if the receiver
    /// had no capacity in time.
    pub async fn send<M: Message>(&self, message: &M) -> Result<(), Status>
    where
        S: Handler<M>,
    {
        self.target.send_one_way(Self::MAILBOX, self.outbound::<M>(message)?).await
    }

    /// Sends like [`Client::send`], but never waits, so code that cannot await can use it. This
    /// node queues the message until the receiver has capacity.
    ///
    /// The message has no deadline, even if the client has one, so it can arrive late. If a late
    /// message would do harm, put an expiry time into it, and let the handler check that time.
    ///
    /// # Errors
    /// A [`Status`] that says why the message was not accepted. Its code is `Overloaded` if
    /// [`request_budget`](chinwag_core::rpc::Config::request_budget) bytes of messages are already
    /// queued for the receiver's mailbox.
    pub fn one_way<M: Message>(&self, message: &M) -> Result<(), Status>
    where
        S: Handler<M>,
    {
        self.target.one_way(Self::MAILBOX, self.outbound::<M>(message)?)
    }

    /// Opens a streaming call, in which the caller and the handler can send data in pieces, called
    /// *chunks*. It returns without waiting for an answer from the member. So if the member lacks
    /// the method, you get that error later, when you read a chunk or the reply.
    ///
    /// ```
    /// # use chinwag::messages::{Layouts, Message, Never};
    /// # use chinwag::server::Methods;
    /// # use chinwag::{Client, Raw};
    /// # use chinwag::messages::Streaming;
    /// # use chinwag::server::StreamHandler;
    /// # use chinwag::{Service, Status};
    /// # #[derive(rkyv::Archive, rkyv::Serialize)]
    /// # struct Upload { name: String }
    /// # impl Message for Upload {
    /// #     type Reply = u64;
    /// #     const NAME: &'static str = "upload";
    /// #     const LAYOUTS: Layouts = Layouts::NONE;
    /// # }
    /// # impl Streaming for Upload { type In = Raw; type Out = Never; }
    /// # async fn example<Files: StreamHandler<Upload>>(files: Client<Files>)
    /// # -> Result<(), Status> {
    /// let mut upload = files.open(&Upload { name: "a".into() }).await?;
    /// for chunk in [vec![1; 1_000], vec![2; 1_000]] {
    ///     upload.send(&chunk.into()).await?;          // waits while the other end has no room
    /// }
    /// let len = upload.reply().await?.body;           // finishes, and waits for the answer
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// A status that says why the call could not be opened, as for [`Client::call`].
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
        let client = Self::new(self.target.for_subscription());
        client.target.subscribe(client.open_stream(request, envelope)).await
    }

    async fn open_stream<M: Streaming>(
        &self,
        request: RequestBody<'_, M>,
        envelope: Envelope,
    ) -> Result<StreamCall<M>, Status> {
        self.target.admit_stream().await?;

        let mut outbound = request.outbound::<S>(envelope)?;
        outbound.fingerprint = stream_fingerprint::<M>();
        let opened = stream_call::open(&self.target, outbound, None);
        if opened.is_err() {
            self.target.shared.node.quick_calls.extend().await;
        }
        opened
    }

    #[inline(always)]
    fn outbound<M: Method>(&self, body: &M::Request) -> Result<OutboundRequest, Status> {
        let mut request = self.packed::<M>(body)?;
        request.body.prepare_to_store();
        Ok(request)
    }

    #[inline(always)]
    fn packed<M: Method>(&self, body: &M::Request) -> Result<OutboundRequest, Status> {
        packed::<S, M>(body, Envelope::of(&self.target.options))
    }
}

impl<S: Service> Route for Client<S> {
    type Service = S;

    fn options(&self) -> &CallOptions {
        &self.target.options
    }

    async fn route<M: Method>(&self, request: Request<'_, Self, M>) -> Result<Reply<M>, Status>
    where
        S: Handler<M>,
    {
        let mut outbound = request.body.packed::<S>(request.envelope)?;
        let arrived = self.target.send(Source::own(&mut outbound, request.body.encoder())).await?;
        Reply::receive(arrived)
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

impl<S: Service> StreamRoute for Client<S> {
    async fn route_stream<M: Streaming>(&self, body: &M::Request) -> Result<StreamCall<M>, Status>
    where
        S: StreamHandler<M>,
    {
        self.request::<M>(body).open().await
    }
}

impl<S> Clone for Client<S> {
    fn clone(&self) -> Self {
        Self { target: self.target.clone(), service: PhantomData }
    }
}

impl<S> fmt::Debug for Client<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client")
            .field("peer", &self.target.peer)
            .field("timeout", &self.target.options.timeout)
            .field("deadline", &self.target.options.deadline)
            .finish_non_exhaustive()
    }
}
