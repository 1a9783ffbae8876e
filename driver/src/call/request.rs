//! [`Request`]: the builder of one call, which all kinds of client share.

use bytes::Bytes;
use chinwag_core::id::NodeId;
use chinwag_core::rpc::{HeadersError, Status};

use crate::call::balanced::Balanced;
use crate::call::client::Client;
use crate::call::fan_out::{Calls, FanOut, FanOutError, Rest};
use crate::call::options::CallOptions;
use crate::call::reply::Reply;
use crate::call::request_body::{Envelope, RequestBody};
use crate::call::route::Route;
use crate::call::stream_call::StreamCall;
use crate::message::method::{Method, Streaming};
use crate::serve::service::{Handler, StreamHandler};

/// A builder for one request of the method `M`, with its own headers and attachments. The method
/// `request` of each client `C` returns one, and so does that of its [`by_view`](crate::ByView).
///
/// ```
/// use chinwag::{Balanced, Context, service};
///
/// struct Files;
///
/// #[service(name = "files")]
/// impl Files {
///     #[method(name = "put")]
///     async fn put(&self, cx: &Context, name: String) {
///         println!("{name} has {} parts", cx.attachments().len());
///     }
/// }
///
/// async fn put(files: &Balanced<Files>, file: Vec<u8>) -> Result<(), Box<dyn std::error::Error>> {
///     let name = "notes.txt".to_owned();
///     let request = files.request::<FilesPut>(&name).header("tenant", b"acme")?;
///     let reply = request.attach(file).send().await?;
///     println!("{:?}, {} attachments", reply.headers.get("cost"), reply.attachments.len());
///     Ok(())
/// }
/// ```
///
/// The last step depends on the client:
///
/// | client | call | one-way message | stream |
/// |---|---|---|---|
/// | [`Client`] | [`send`](Self::send) | [`wait_and_send_one_way`](Self::wait_and_send_one_way), [`send_one_way`](Self::send_one_way) | `open` |
/// | [`Balanced`] | [`send`](Self::send) | | `open` |
/// | the client of a slot, or another [`Route`] | [`send`](Self::send) | | |
/// | [`FanOut`] | [`first_and_finish_rest`](Self::first_and_finish_rest), [`first_and_cancel_rest`](Self::first_and_cancel_rest), [`begin`](Self::begin) | | |
///
/// Each attempt of a call, and each call of a fan-out, carries all the headers and attachments.
#[must_use = "nothing is sent before the last step, such as `send`"]
pub struct Request<'a, C, M: Method> {
    pub(super) client: &'a C,
    pub(super) body: RequestBody<'a, M>,
    pub(super) envelope: Envelope,
}

impl<'a, C, M: Method> Request<'a, C, M> {
    /// Creates a request that begins with the headers of `options`, which are those of `client`.
    #[inline]
    pub(super) fn of(client: &'a C, options: &CallOptions, body: RequestBody<'a, M>) -> Self {
        Self { client, body, envelope: Envelope::of(options) }
    }

    /// Adds a header to this call, after the client's headers.
    ///
    /// # Errors
    /// As [`Client::header`].
    pub fn header(mut self, key: &str, value: &[u8]) -> Result<Self, HeadersError> {
        self.envelope.headers.push(key, value)?;
        Ok(self)
    }

    /// Sets a header of this call, and replaces an earlier value of `key`, also the client's.
    ///
    /// # Errors
    /// As [`Client::set_header`].
    pub fn set_header(mut self, key: &str, value: &[u8]) -> Result<Self, HeadersError> {
        self.envelope.headers.set(key, value)?;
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
        self.envelope.attachments.push(bytes.into());
        self
    }
}

/// The method of a [`Request`] that only extensions need.
pub trait RequestExt {
    /// Sends the request to the service called `name`, instead of the client's
    /// [`Service::NAME`](crate::Service::NAME). It lets an extension use one type of client for
    /// several services with the same methods. A one-way message keeps the client's mailbox.
    #[must_use]
    fn service_name(self, name: &'static str) -> Self;
}

impl<C, M: Method> RequestExt for Request<'_, C, M> {
    fn service_name(mut self, name: &'static str) -> Self {
        self.envelope.service = Some(name);
        self
    }
}

impl<'a, C: Route, M: Method> Request<'a, C, M> {
    /// Creates a request with `body` and the headers of `client`. An implementation of [`Route`]
    /// returns it from its method `request`.
    #[inline]
    pub fn new(client: &'a C, body: &'a M::Request) -> Self {
        Self::of(client, client.options(), RequestBody::Value(body))
    }

    /// Returns a copy of the request for `client`, with which a [`Route`] makes one attempt. The
    /// request's headers replace those of `client`, whose other options apply.
    pub fn via<'b, D>(&'b self, client: &'b D) -> Request<'b, D, M> {
        Request { client, body: self.body, envelope: self.envelope.clone() }
    }

    /// Makes the call as the client's `call` does, and returns the reply with its headers and
    /// attachments.
    ///
    /// # Errors
    /// As the client's `call`, such as [`Client::call`].
    pub fn send(self) -> impl Future<Output = Result<Reply<M>, Status>> + Send
    where
        C::Service: Handler<M>,
    {
        self.client.route(self)
    }
}

impl<S: Handler<M>, M: Method> Request<'_, Client<S>, M> {
    /// Sends the request as a one-way message, which gets no reply. Waits while the receiver has no
    /// capacity, as [`Client::send`] does.
    ///
    /// # Errors
    /// As [`Client::send`].
    pub async fn wait_and_send_one_way(self) -> Result<(), Status> {
        let mailbox = Client::<S>::MAILBOX;
        self.client.target.send_one_way(mailbox, self.body.outbound::<S>(self.envelope)?).await
    }

    /// Queues the request as a one-way message without waiting, as [`Client::one_way`] does.
    ///
    /// # Errors
    /// As [`Client::one_way`].
    pub fn send_one_way(self) -> Result<(), Status> {
        let mailbox = Client::<S>::MAILBOX;
        self.client.target.one_way(mailbox, self.body.outbound::<S>(self.envelope)?)
    }
}

impl<S: StreamHandler<M>, M: Streaming> Request<'_, Client<S>, M> {
    /// Opens a streaming call, as [`Client::open`] does.
    ///
    /// # Errors
    /// As [`Client::open`].
    pub async fn open(self) -> Result<StreamCall<M>, Status> {
        self.client.open_body(self.body, self.envelope).await
    }
}

impl<S: StreamHandler<M>, M: Streaming> Request<'_, Balanced<S>, M> {
    /// Opens a streaming call, as [`Balanced::open`] does.
    ///
    /// # Errors
    /// As [`Balanced::open`].
    pub async fn open(self) -> Result<StreamCall<M>, Status> {
        self.client.open_body(self.body, self.envelope).await
    }
}

impl<S: Handler<M>, M: Method> Request<'_, FanOut<S>, M> {
    /// Calls every member as [`FanOut::first_and_finish_rest`] does, and returns the replies with
    /// their headers and attachments.
    ///
    /// # Errors
    /// As [`FanOut::first_and_finish_rest`].
    pub async fn first_and_finish_rest(
        self,
        needed: usize,
    ) -> Result<Vec<(NodeId, Reply<M>)>, FanOutError<M, Reply<M>>> {
        self.client.first(needed, self, Rest::Finish, |reply| reply).await
    }

    /// Calls every member as [`FanOut::first_and_cancel_rest`] does, and returns the replies with
    /// their headers and attachments.
    ///
    /// # Errors
    /// As [`FanOut::first_and_finish_rest`].
    pub async fn first_and_cancel_rest(
        self,
        needed: usize,
    ) -> Result<Vec<(NodeId, Reply<M>)>, FanOutError<M, Reply<M>>> {
        self.client.first(needed, self, Rest::Cancel, |reply| reply).await
    }

    /// Creates a call to every member and returns the set of calls. The caller then reads the
    /// replies one by one, and can add further members. The calls start when the set is first
    /// polled or is detached.
    ///
    /// # Errors
    /// A [`Status`] if the request could not be encoded. No member is called then.
    pub fn begin(self) -> Result<Calls<M>, Status> {
        self.client.begin_calls(self)
    }
}
