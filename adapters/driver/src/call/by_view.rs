//! [`ByView`]: sends a [`View`] where a client takes a value.
//!
//! The clients' own methods cannot also take views. A generic parameter would cost their callers
//! type inference, and coercions such as that of `&Box<T>`.

use std::future::Future;

use bytes::Bytes;
use chinwag_core::id::NodeId;
use chinwag_core::rpc::Status;

use crate::call::balanced::Balanced;
use crate::call::client::{Client, Request, receive};
use crate::call::fan_out::{Calls, FanOut, FanOutError, Rest};
use crate::call::request_body::RequestBody;
use crate::call::source::Source;
use crate::call::stream_call::StreamCall;
use crate::call::target::OutboundRequest;
use crate::link::stream_halves::Outgoing;
use crate::message::method::{Message, Method, Payload, Received, Streaming};
use crate::message::view::View;
use crate::serve::service::{Handler, Service, StreamHandler};

/// A client or a stream that can send a [`View<T>`] in place of a `T`, without encoding it again.
/// The receiver sees no difference.
///
/// ```
/// use chinwag_tokio::{ByView, Context, Status, View, message, service};
///
/// #[message(name = "order", reply = u64)]
/// struct Order { items: Vec<String> }
///
/// struct Relay;
///
/// #[service(name = "shop")]
/// impl Relay {
///     async fn order(&self, cx: &Context, order: View<Order>) -> Result<u64, Status> {
///         let next = RelayClient(cx.client(2));
///         Ok(next.by_view().order(&order).await?.to_native())
///     }
/// }
/// ```
///
/// It is implemented for [`Client`], [`Balanced`], [`FanOut`], the client of a slot, and the
/// clients that [`#[service]`](crate::service) generates. For chunks, it is implemented for
/// [`Outgoing`] and [`StreamCall`].
///
/// Without `by_view`, the compiler says that a `View<T>` is not a `Message`, or not a `T`.
/// `by_view` borrows the client, so set options such as `timeout` first.
///
/// A handler can also declare its chunks as `Outgoing<View<T>>`. If a message declares those
/// chunks, write `outgoing = View<T>` there too.
pub trait ByView {
    /// The type with the same methods, which take views.
    type Sender;

    /// Borrows the client or stream to send a view.
    fn by_view(self) -> Self::Sender;
}

/// A borrowed client or stream whose methods take views; see [`ByView`]. Each method has the
/// behaviour and the errors of the one that it is named after.
#[derive(Clone, Copy, Debug)]
#[must_use = "nothing is sent before one of its methods is called"]
pub struct ViewSender<C>(C);

/// A client that can make a unary call with a view. An extension implements it beside
/// [`Route`](crate::client::Route), which gives its client [`ByView`].
pub trait RouteViews {
    /// The service that is called.
    type Service: Service;

    /// Calls the method `M` with a view of its request.
    ///
    /// # Errors
    /// The status of the call.
    fn route_view<M: Method<Request: Payload>>(
        &self,
        request: &View<M::Request>,
    ) -> impl Future<Output = Result<Received<M::Reply>, Status>> + Send
    where
        Self::Service: Handler<M>;
}

impl<S: Service> RouteViews for Client<S> {
    type Service = S;

    async fn route_view<M: Method<Request: Payload>>(
        &self,
        request: &View<M::Request>,
    ) -> Result<Received<M::Reply>, Status>
    where
        S: Handler<M>,
    {
        let headers = self.target.options.headers.clone();
        let outbound = RequestBody::<M>::of_view(request).packed::<S>(headers)?;
        let arrived = self.target.send(Source::Kept(&outbound)).await?;
        receive::<M>(arrived.body)
    }
}

impl<S: Service> RouteViews for Balanced<S> {
    type Service = S;

    async fn route_view<M: Method<Request: Payload>>(
        &self,
        request: &View<M::Request>,
    ) -> Result<Received<M::Reply>, Status>
    where
        S: Handler<M>,
    {
        self.call_body::<M>(RequestBody::of_view(request)).await
    }
}

impl<C: RouteViews> ByView for &C {
    type Sender = ViewSender<Self>;

    fn by_view(self) -> Self::Sender {
        ViewSender(self)
    }
}

impl<S> ByView for &FanOut<S> {
    type Sender = ViewSender<Self>;

    fn by_view(self) -> Self::Sender {
        ViewSender(self)
    }
}

impl<T: Payload> ByView for &mut Outgoing<T> {
    type Sender = ViewSender<Self>;

    fn by_view(self) -> Self::Sender {
        ViewSender(self)
    }
}

impl<'a, M: Streaming<In: Payload>> ByView for &'a mut StreamCall<M> {
    type Sender = ViewSender<&'a mut Outgoing<M::In>>;

    fn by_view(self) -> Self::Sender {
        ViewSender(&mut self.outgoing)
    }
}

impl<C: RouteViews> ViewSender<&C> {
    /// Calls like [`Client::call`].
    pub async fn call<M: Message>(self, message: &View<M>) -> Result<Received<M::Reply>, Status>
    where
        C::Service: Handler<M>,
    {
        self.0.route_view::<M>(message).await
    }

    /// Calls like [`Client::call_method`].
    pub async fn call_method<M: Method<Request: Payload>>(
        self,
        request: &View<M::Request>,
    ) -> Result<Received<M::Reply>, Status>
    where
        C::Service: Handler<M>,
    {
        self.0.route_view::<M>(request).await
    }
}

impl<'a, S: Service> ViewSender<&'a Client<S>> {
    /// Returns a builder for one call, like [`Client::request`].
    pub fn request<M: Method<Request: Payload>>(
        self,
        body: &'a View<M::Request>,
    ) -> Request<'a, S, M>
    where
        S: Handler<M>,
    {
        self.0.request_of(RequestBody::of_view(body))
    }

    /// Sends a one-way message like [`Client::send`].
    pub async fn send<M: Message>(self, message: &View<M>) -> Result<(), Status>
    where
        S: Handler<M>,
    {
        self.send_method::<M>(message).await
    }

    /// Sends a one-way message like [`Client::send_method`].
    pub async fn send_method<M: Method<Request: Payload>>(
        self,
        request: &View<M::Request>,
    ) -> Result<(), Status>
    where
        S: Handler<M>,
    {
        self.0.target.send_one_way(Client::<S>::MAILBOX, self.outbound::<M>(request)?).await
    }

    /// Queues a one-way message like [`Client::one_way`].
    pub fn one_way<M: Message>(self, message: &View<M>) -> Result<(), Status>
    where
        S: Handler<M>,
    {
        self.0.target.one_way(Client::<S>::MAILBOX, self.outbound::<M>(message)?)
    }

    /// Opens a streaming call like [`Client::open`].
    pub async fn open<M: Streaming<Request = M> + Payload>(
        self,
        request: &View<M>,
    ) -> Result<StreamCall<M>, Status>
    where
        S: StreamHandler<M>,
    {
        self.open_with::<M>(request, &[]).await
    }

    /// Opens a streaming call like [`Client::open_with`].
    pub async fn open_with<M: Streaming<Request: Payload>>(
        self,
        request: &View<M::Request>,
        attachments: &[Bytes],
    ) -> Result<StreamCall<M>, Status>
    where
        S: StreamHandler<M>,
    {
        self.0.open_body(S::NAME, RequestBody::of_view(request), attachments).await
    }

    fn outbound<M: Method<Request: Payload>>(
        self,
        request: &View<M::Request>,
    ) -> Result<OutboundRequest, Status> {
        RequestBody::<M>::of_view(request).outbound::<S>(self.0.target.options.headers.clone())
    }
}

impl<S: Service> ViewSender<&Balanced<S>> {
    /// Opens a streaming call like [`Balanced::open`].
    pub async fn open<M: Streaming<Request = M> + Payload>(
        self,
        request: &View<M>,
    ) -> Result<StreamCall<M>, Status>
    where
        S: StreamHandler<M>,
    {
        self.open_with::<M>(request, &[]).await
    }

    /// Opens a streaming call like [`Balanced::open_with`].
    pub async fn open_with<M: Streaming<Request: Payload>>(
        self,
        request: &View<M::Request>,
        attachments: &[Bytes],
    ) -> Result<StreamCall<M>, Status>
    where
        S: StreamHandler<M>,
    {
        self.0.open_body(RequestBody::of_view(request), attachments).await
    }
}

impl<S: Service> ViewSender<&FanOut<S>> {
    /// Calls every member like [`FanOut::first_and_finish_rest`].
    pub async fn first_and_finish_rest<M: Message>(
        self,
        needed: usize,
        message: &View<M>,
    ) -> Result<Vec<(NodeId, Received<M::Reply>)>, FanOutError<M>>
    where
        S: Handler<M>,
    {
        self.0.first_body::<M>(needed, RequestBody::of_view(message), Rest::Finish).await
    }

    /// Calls every member like [`FanOut::first_and_cancel_rest`].
    pub async fn first_and_cancel_rest<M: Message>(
        self,
        needed: usize,
        message: &View<M>,
    ) -> Result<Vec<(NodeId, Received<M::Reply>)>, FanOutError<M>>
    where
        S: Handler<M>,
    {
        self.0.first_body::<M>(needed, RequestBody::of_view(message), Rest::Cancel).await
    }

    /// Calls every member like [`FanOut::first_and_finish_rest_method`].
    pub async fn first_and_finish_rest_method<M: Method<Request: Payload>>(
        self,
        needed: usize,
        request: &View<M::Request>,
    ) -> Result<Vec<(NodeId, Received<M::Reply>)>, FanOutError<M>>
    where
        S: Handler<M>,
    {
        self.0.first_body(needed, RequestBody::of_view(request), Rest::Finish).await
    }

    /// Calls every member like [`FanOut::first_and_cancel_rest_method`].
    pub async fn first_and_cancel_rest_method<M: Method<Request: Payload>>(
        self,
        needed: usize,
        request: &View<M::Request>,
    ) -> Result<Vec<(NodeId, Received<M::Reply>)>, FanOutError<M>>
    where
        S: Handler<M>,
    {
        self.0.first_body(needed, RequestBody::of_view(request), Rest::Cancel).await
    }

    /// Creates a call to every member like [`FanOut::begin`].
    pub fn begin<M: Message>(self, message: &View<M>) -> Result<Calls<M>, Status>
    where
        S: Handler<M>,
    {
        self.begin_method::<M>(message)
    }

    /// Creates a call to every member like [`FanOut::begin_method`].
    pub fn begin_method<M: Method<Request: Payload>>(
        self,
        request: &View<M::Request>,
    ) -> Result<Calls<M>, Status>
    where
        S: Handler<M>,
    {
        self.0.begin_body(&RequestBody::of_view(request))
    }
}

impl<T: Payload> ViewSender<&mut Outgoing<T>> {
    /// Sends a chunk like [`Outgoing::send`].
    pub async fn send(self, chunk: &View<T>) -> Result<(), Status> {
        self.send_with(chunk, &[]).await
    }

    /// Sends a chunk like [`Outgoing::send_with`].
    pub async fn send_with(self, chunk: &View<T>, attachments: &[Bytes]) -> Result<(), Status> {
        self.0.send_bytes(chunk.bytes(), attachments).await
    }
}
