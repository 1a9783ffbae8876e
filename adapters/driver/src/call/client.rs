//! [`Client`]: calls to one service of one member.

use std::fmt;
use std::marker::PhantomData;

use bytes::Bytes;
use chinwag_core::id::NodeId;
use chinwag_core::rpc::channel::MailboxId;
use chinwag_core::rpc::{Code, Headers, HeadersError, Status};

use crate::call::options::call_options;
use crate::call::request_body::RequestBody;
use crate::call::source::{self, Source};
use crate::call::stream_call::{self, StreamCall};
use crate::call::target::{OutboundRequest, Target};
use crate::message::answer::ReplyParts;
use crate::message::archive::Packed;
use crate::message::attachments::Attachments;
use crate::message::malformed::Malformed;
use crate::message::method::{
    Body, Message, Method, Raw, Received, Streaming, call_fingerprint, stream_fingerprint,
};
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
/// | case | call | one-way message |
/// |---|---|---|
/// | the request is a [`Message`] | [`call`](Self::call) | [`send`](Self::send) |
/// | the [`Method`] and its request are different types | [`call_method`](Self::call_method) | [`send_method`](Self::send_method) |
/// | the request is [`Raw`] bytes | [`call_raw`](Self::call_raw) | [`send_method`](Self::send_method) |
/// | you need headers or attachments for one request | [`request`](Self::request), then [`send`](Request::send) | [`request`](Self::request), then [`send_one_way`](Request::send_one_way) |
/// | the sender cannot await | | [`one_way`](Self::one_way) |
/// | the request is a [`View`](crate::View) | [`by_view`](crate::ByView), then as above | the same |
///
/// `Client::send` and `send_method` wait while the receiver is behind. `one_way` and `send_one_way`
/// queue the message instead, and fail if the queue is full. For a stream, use
/// [`open`](Self::open), or [`open_with`](Self::open_with) for attachments or a separate `Method`.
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

    /// Calls like [`Client::call`], for a method whose request is [`Raw`] bytes.
    ///
    /// # Errors
    /// As [`Client::call`].
    pub async fn call_raw<M: Method<Request = Raw>>(
        &self,
        body: impl Into<Raw>,
    ) -> Result<Received<M::Reply>, Status>
    where
        S: Handler<M>,
    {
        // Raw bytes are shared, not encoded, so the request holds no scratch buffer.
        let request = self.packed::<M>(&body.into())?;
        let arrived = self.target.send(Source::Kept(&request)).await?;
        receive::<M>(arrived.body)
    }

    /// Returns a builder for one call that has its own headers or attachments, or that needs those
    /// of the reply.
    ///
    /// ```
    /// # use chinwag::client::Reply;
    /// # use chinwag::messages::{Layouts, Message};
    /// # use chinwag::server::{Handler, Methods};
    /// # use chinwag::{Client, Context, Service, Status, View};
    /// # #[derive(rkyv::Archive, rkyv::Serialize)]
    /// # struct Hello;
    /// # impl Message for Hello {
    /// #     type Reply = ();
    /// #     const NAME: &'static str = "hello";
    /// #     const LAYOUTS: Layouts = Layouts::NONE;
    /// # }
    /// # struct Greeter;
    /// # impl Service for Greeter {
    /// #     const NAME: &'static str = "greeter";
    /// #     fn methods(_: &mut Methods<Self>) {}
    /// # }
    /// # impl Handler<Hello> for Greeter {
    /// #     async fn handle(&self, _: &Context, _: View<Hello>) -> Result<(), Status> { Ok(()) }
    /// # }
    /// # async fn example(greeter: Client<Greeter>) -> Result<(), Box<dyn std::error::Error>> {
    /// let reply = greeter.request::<Hello>(&Hello).header("token", b"secret")?.send().await?;
    /// let cost = reply.headers.get("cost");
    /// # Ok(())
    /// # }
    /// ```
    pub fn request<'a, M: Method>(&'a self, body: &'a M::Request) -> Request<'a, S, M>
    where
        S: Handler<M>,
    {
        self.request_of(RequestBody::Value(body))
    }

    pub(super) fn request_of<'a, M: Method>(
        &'a self,
        body: RequestBody<'a, M>,
    ) -> Request<'a, S, M> {
        Request {
            client: self,
            body,
            headers: self.target.options.headers.clone(),
            attachments: Vec::new(),
            method: PhantomData,
        }
    }

    /// Sends a one-way message, which gets no reply. Waits while the receiver has no capacity, and
    /// returns once this node has accepted the message for delivery.
    ///
    /// Unless either node is declared gone, the handler of an accepted message starts exactly once,
    /// or the receiver refuses the message. Handlers start in order within a
    /// [mailbox](Service::HAS_OWN_MAILBOX), the receiver's queue of one-way messages.
    /// [`Client::flush`] reports whether all handlers have started.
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

    /// Sends like [`Client::send`], but accepts any [`Method`].
    ///
    /// # Errors
    /// As [`Client::send`].
    pub async fn send_method<M: Method>(&self, request: &M::Request) -> Result<(), Status>
    where
        S: Handler<M>,
    {
        self.target.send_one_way(Self::MAILBOX, self.outbound::<M>(request)?).await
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

    /// Waits until the member has started the handlers of all one-way messages that this node has
    /// accepted so far for the service's mailbox, through any client. Timeouts are as for
    /// [`Client::send`]. The member confirms messages in batches, after the first polls of their
    /// handlers, so a handler that blocks its thread delays the flush.
    ///
    /// A one-way message has no answer. So even after a flush, this node's clock can be behind a
    /// timestamp that a handler took. If the clock must pass that timestamp, make a call instead.
    ///
    /// # Errors
    /// `DeadlineExceeded` if messages are still waiting; they stay queued. Any other status says
    /// how many messages may be lost, and why. A loss is reported once to each client that was
    /// created or cloned before the loss. A loss that no client has seen yet is also reported to a
    /// newer client.
    pub async fn flush(&self) -> Result<(), Status> {
        self.target.flush(Self::MAILBOX).await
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
        self.open_with::<M>(request, &[]).await
    }

    /// Opens a call like [`Client::open`], but accepts any [`Streaming`] method, and sends
    /// `attachments` (raw bytes) with the request.
    ///
    /// # Errors
    /// As [`Client::open`].
    pub async fn open_with<M: Streaming>(
        &self,
        request: &M::Request,
        attachments: &[Bytes],
    ) -> Result<StreamCall<M>, Status>
    where
        S: StreamHandler<M>,
    {
        self.__open_as(S::NAME, request, attachments).await
    }

    /// [`Client::call_method`] for the service with the name `service`, whatever its type.
    #[doc(hidden)]
    pub async fn __call_as<M: Method>(
        &self,
        service: &'static str,
        request: &M::Request,
    ) -> Result<Received<M::Reply>, Status> {
        let mut outbound = OutboundRequest { service, ..self.packed::<M>(request)? };
        let arrived = self.target.send(Source::own(&mut outbound, request)).await?;
        receive::<M>(arrived.body)
    }

    /// [`Client::open_with`] for the service with the name `service`, whatever its type.
    #[doc(hidden)]
    pub async fn __open_as<M: Streaming>(
        &self,
        service: &'static str,
        request: &M::Request,
        attachments: &[Bytes],
    ) -> Result<StreamCall<M>, Status> {
        self.open_body(service, RequestBody::Value(request), attachments).await
    }

    pub(super) async fn open_body<M: Streaming>(
        &self,
        service: &'static str,
        request: RequestBody<'_, M>,
        attachments: &[Bytes],
    ) -> Result<StreamCall<M>, Status> {
        if !M::IS_SUBSCRIPTION {
            return self.open_stream(service, request, attachments).await;
        }
        let client = Self::new(self.target.for_subscription());
        client.target.subscribe(client.open_stream(service, request, attachments)).await
    }

    async fn open_stream<M: Streaming>(
        &self,
        service: &'static str,
        request: RequestBody<'_, M>,
        attachments: &[Bytes],
    ) -> Result<StreamCall<M>, Status> {
        self.target.admit_stream().await?;
        let outbound = request.outbound::<S>(self.target.options.headers.clone())?;
        let fingerprint = stream_fingerprint::<M>();
        let attachments = attachments.to_vec().into();
        let opened = stream_call::open(
            &self.target,
            OutboundRequest { service, fingerprint, attachments, ..outbound },
            None,
        );
        if opened.is_err() {
            self.target.shared.node.quick_calls.extend().await;
        }
        opened
    }

    #[inline(always)]
    pub(crate) fn outbound<M: Method>(&self, body: &M::Request) -> Result<OutboundRequest, Status> {
        outbound::<S, M>(body, self.target.options.headers.clone())
    }

    #[inline(always)]
    fn packed<M: Method>(&self, body: &M::Request) -> Result<OutboundRequest, Status> {
        packed::<S, M>(body, self.target.options.headers.clone())
    }
}

/// A builder for one call with its own headers and attachments; see [`Client::request`].
#[must_use = "nothing is sent before `send`"]
pub struct Request<'a, S, M: Method> {
    client: &'a Client<S>,
    body: RequestBody<'a, M>,
    headers: Headers,
    attachments: Vec<Bytes>,
    method: PhantomData<fn(M)>,
}

impl<S: Handler<M>, M: Method> Request<'_, S, M> {
    /// Adds a header to this call, after the client's headers.
    ///
    /// # Errors
    /// As [`Client::header`].
    pub fn header(mut self, key: &str, value: &[u8]) -> Result<Self, HeadersError> {
        self.headers.push(key, value)?;
        Ok(self)
    }

    /// Sets a header of this call, and replaces an earlier value of `key`, also the client's.
    ///
    /// # Errors
    /// As [`Client::set_header`].
    pub fn set_header(mut self, key: &str, value: &[u8]) -> Result<Self, HeadersError> {
        self.headers.set(key, value)?;
        Ok(self)
    }

    /// Adds an attachment: raw bytes that travel with the request and are not copied into or out of
    /// its body. A request may have at most
    /// [`ATTACHMENTS_MAX`](chinwag_core::rpc::config::ATTACHMENTS_MAX) attachments. Their bytes
    /// count towards the size of the message.
    ///
    /// Outside the kernel, a large attachment reaches its handler without a copy, and a large field
    /// of a typed message with one. Encryption adds four copies to either, three of them inside
    /// rustls.
    ///
    /// A request or reply of up to 32 KiB is copied once more on arrival, so that one read can
    /// bring several. Above 8 KiB, the copy has a buffer of its own, so keeping it holds no other
    /// message.
    pub fn attach(mut self, bytes: impl Into<Bytes>) -> Self {
        self.attachments.push(bytes.into());
        self
    }

    /// Makes the call as [`Client::call`] does, and returns the reply with its headers and
    /// attachments.
    ///
    /// # Errors
    /// As [`Client::call`].
    pub async fn send(self) -> Result<Reply<M>, Status> {
        let mut outbound = self.attached(self.body.packed::<S>(self.headers.clone())?);
        let ReplyParts { headers, body, attachments } =
            self.client.target.send(Source::own(&mut outbound, self.body.encoder())).await?;
        Ok(Reply { headers, attachments: attachments.into(), body: receive::<M>(body)? })
    }

    /// Queues the request as a one-way message, which gets no reply, as [`Client::one_way`] does.
    ///
    /// # Errors
    /// As [`Client::one_way`].
    pub fn send_one_way(self) -> Result<(), Status> {
        let outbound = self.attached(self.body.outbound::<S>(self.headers.clone())?);
        self.client.target.one_way(Client::<S>::MAILBOX, outbound)
    }

    fn attached(&self, outbound: OutboundRequest) -> OutboundRequest {
        OutboundRequest { attachments: self.attachments.clone().into(), ..outbound }
    }
}

/// The reply to a call, with its headers and attachments.
#[derive(Clone)]
#[non_exhaustive]
pub struct Reply<M: Method> {
    /// The headers that the handler set with [`Context::set_header`](crate::Context::set_header).
    pub headers: Headers,
    /// The raw bytes that the handler added with [`Context::attach`](crate::Context::attach).
    pub attachments: Vec<Bytes>,
    /// The value that the handler returned.
    pub body: Received<M::Reply>,
}

impl<M: Method> fmt::Debug for Reply<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reply").field("headers", &self.headers).finish_non_exhaustive()
    }
}

/// Encodes `body` into a request for the method `M` of the service `S`. Unlike the result of
/// `packed`, the request does not hold the encoder's scratch buffer, so it can be stored.
#[inline(always)]
pub(crate) fn outbound<S: Service, M: Method>(
    body: &M::Request,
    headers: Headers,
) -> Result<OutboundRequest, Status> {
    let mut request = packed::<S, M>(body, headers)?;
    request.body.prepare_to_store();
    Ok(request)
}

/// Encodes `body` into a request for the method `M` of the service `S`. The request may still hold
/// the encoder's scratch buffer, so use it only in a [`Source`] whose call is polled at once.
#[cfg_attr(not(debug_assertions), inline(always))]
pub(super) fn packed<S: Service, M: Method>(
    body: &M::Request,
    headers: Headers,
) -> Result<OutboundRequest, Status> {
    Ok(addressed::<S, M>(source::encode::<M>(body)?, headers))
}

/// Returns the request with the encoded `body` for the method `M` of the service `S`.
#[cfg_attr(not(debug_assertions), inline(always))]
pub(super) fn addressed<S: Service, M: Method>(body: Packed, headers: Headers) -> OutboundRequest {
    OutboundRequest {
        body,
        service: S::NAME,
        method: M::NAME,
        fingerprint: call_fingerprint::<M>(),
        headers,
        attachments: Attachments::NONE,
        is_isolated: S::IS_ISOLATED,
    }
}

/// Converts the bytes of a reply to the reply type of `M`. Fails with `Code::Internal` if they are
/// malformed.
#[inline]
pub(crate) fn receive<M: Method>(body: Bytes) -> Result<Received<M::Reply>, Status> {
    match M::Reply::receive(body) {
        Ok(reply) => Ok(reply),
        Err(error) => Err(malformed_reply(&error)),
    }
}

#[cold]
fn malformed_reply(error: &Malformed) -> Status {
    Status::new(Code::Internal, format!("{error} (the reply)"))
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
