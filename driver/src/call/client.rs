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

/// A client for the service `S` of one member. It is cheap to create, clone and configure. It holds
/// no connection and does not keep the node alive.
///
/// # Which method to use
///
/// Usually, wrap it in the client that [`#[service]`](crate::service) generates, as in
/// `ShopClient(node.client(peer)).price(3)`. That client has a method for each handler. Without it,
/// use the first row of this table. A *one-way* message gets no reply.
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
/// The connection belongs to the node, is shared by all clients, and carries calls in both
/// directions. The first call that needs the connection opens it. When the peer's limit of open
/// calls is reached, further calls wait until their deadlines, and the waiting callers are served
/// in rotation. A client and its clones count as one caller, whose calls begin in order.
/// So give each task a new client, and reuse it, if one task's calls must not delay another's.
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

    /// Calls the member with `message` and returns the reply. Dropping the future cancels the call,
    /// also at the handler.
    ///
    /// # Errors
    /// The [`Status`] that the handler returned, or one that says why the call failed otherwise.
    /// [`Status::may_have_run`] says whether the handler may have run.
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

    /// Returns a builder for one call, one-way message or stream of any [`Method`]. It can add
    /// headers and attachments, and returns those of the reply.
    pub fn request<'a, M: Method>(&'a self, body: &'a M::Request) -> Request<'a, Self, M> {
        Request::new(self, body)
    }

    /// Sends a one-way message, which gets no reply. Waits while the receiver has no capacity, and
    /// returns once this node has accepted the message for delivery.
    ///
    /// Unless either node is declared gone, the handler of an accepted message starts exactly once,
    /// or the receiver refuses the message. Handlers start in order within a
    /// [mailbox](Service::HAS_OWN_MAILBOX), the receiver's queue of one-way messages.
    /// To learn whether all handlers have started, send through a [`sender`](Self::sender), and
    /// flush it.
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
    /// The client's timeout and deadline limit only the wait for capacity: the message itself has
    /// no deadline. The node's default timeout counts from the receiver's last progress. A send
    /// that fails or is dropped has sent nothing, so it can be a branch of `select!`.
    ///
    /// The handlers of two full mailboxes could deadlock by sending to each other. So inside a
    /// handler, the wait ends once the receiver has made no progress for `room_wait_max`, and the
    /// message is queued as by [`Client::one_way`]. Further handlers then queue their messages
    /// without waiting, until that message has started its handler, and for at least
    /// `room_wait_max`.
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

    /// Sends like [`Client::send`], but never waits: the message is queued until its receiver has
    /// capacity.
    ///
    /// The message has no deadline, even if the client has one. If it can become stale, give it a
    /// time that its handler checks.
    ///
    /// # Errors
    /// A [`Status`] that says why the message was not accepted: `Overloaded` while `request_budget`
    /// bytes of messages are queued for the mailbox.
    pub fn one_way<M: Message>(&self, message: &M) -> Result<(), Status>
    where
        S: Handler<M>,
    {
        self.target.one_way(Self::MAILBOX, self.outbound::<M>(message)?)
    }

    /// Opens a streaming call, in which caller and handler can send chunks. Returns without waiting
    /// for the member, so a missing handler is reported later, in place of a chunk or of the reply.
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
