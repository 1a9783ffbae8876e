//! [`ByView`]: sends a [`View`] where a client takes a value.
//!
//! The clients' own methods cannot also take views. A generic parameter would cost their callers
//! type inference, and coercions such as that of `&Box<T>`.

use bytes::Bytes;
use chinwag_core::id::NodeId;
use chinwag_core::rpc::Status;

use crate::call::balanced::Balanced;
use crate::call::client::Client;
use crate::call::fan_out::{FanOut, FanOutError, Rest};
use crate::call::one_way::sender::OneWaySender;
use crate::call::request::Request;
use crate::call::request_body::RequestBody;
use crate::call::route::Route;
use crate::call::stream_call::StreamCall;
use crate::link::stream_halves::Outgoing;
use crate::message::method::{Message, Method, Payload, Received, Streaming};
use crate::message::view::View;
use crate::serve::service::{Handler, Service, StreamHandler};

/// A client or a stream that can send a [`View<T>`] in place of a `T`, without encoding it again.
/// The receiver sees no difference.
///
/// ```
/// use chinwag::{ByView, Context, Status, View, message, service};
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

impl<C: Route> ByView for &C {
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

impl<'a, C: Route> ViewSender<&'a C> {
    /// Calls like [`Client::call`].
    pub async fn call<M: Message>(self, message: &View<M>) -> Result<Received<M::Reply>, Status>
    where
        C::Service: Handler<M>,
    {
        Ok(self.request::<M>(message).send().await?.body)
    }

    /// Returns a builder for one request, like [`Client::request`].
    pub fn request<M: Method<Request: Payload>>(
        self,
        body: &'a View<M::Request>,
    ) -> Request<'a, C, M> {
        Request::of(self.0, self.0.options(), RequestBody::of_view(body))
    }
}

impl<S: Service> ViewSender<&Client<S>> {
    /// Sends a one-way message like [`Client::send`].
    pub async fn send<M: Message>(self, message: &View<M>) -> Result<(), Status>
    where
        S: Handler<M>,
    {
        self.request::<M>(message).wait_and_send_one_way().await
    }

    /// Queues a one-way message like [`Client::one_way`].
    pub fn one_way<M: Message>(self, message: &View<M>) -> Result<(), Status>
    where
        S: Handler<M>,
    {
        self.request::<M>(message).send_one_way()
    }

    /// Opens a streaming call like [`Client::open`].
    pub async fn open<M: Streaming<Request = M> + Payload>(
        self,
        request: &View<M>,
    ) -> Result<StreamCall<M>, Status>
    where
        S: StreamHandler<M>,
    {
        self.request::<M>(request).open().await
    }
}

impl<S: Service> ViewSender<&OneWaySender<S>> {
    /// Sends a one-way message like [`Client::send`].
    pub async fn send<M: Message>(self, message: &View<M>) -> Result<(), Status>
    where
        S: Handler<M>,
    {
        ViewSender::<&Client<S>>(self.0).send(message).await
    }

    /// Queues a one-way message like [`Client::one_way`].
    pub fn one_way<M: Message>(self, message: &View<M>) -> Result<(), Status>
    where
        S: Handler<M>,
    {
        ViewSender::<&Client<S>>(self.0).one_way(message)
    }

    /// Opens a streaming call like [`Client::open`].
    pub async fn open<M: Streaming<Request = M> + Payload>(
        self,
        request: &View<M>,
    ) -> Result<StreamCall<M>, Status>
    where
        S: StreamHandler<M>,
    {
        ViewSender::<&Client<S>>(self.0).open(request).await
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
        self.request::<M>(request).open().await
    }
}

impl<'a, S: Service> ViewSender<&'a FanOut<S>> {
    /// Calls every member like [`FanOut::first_and_finish_rest`].
    pub async fn first_and_finish_rest<M: Message>(
        self,
        needed: usize,
        message: &View<M>,
    ) -> Result<Vec<(NodeId, Received<M::Reply>)>, FanOutError<M>>
    where
        S: Handler<M>,
    {
        self.0.first(needed, self.request::<M>(message), Rest::Finish, |reply| reply.body).await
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
        self.0.first(needed, self.request::<M>(message), Rest::Cancel, |reply| reply.body).await
    }

    /// Returns a builder for one fan-out, like [`FanOut::request`].
    pub fn request<M: Method<Request: Payload>>(
        self,
        body: &'a View<M::Request>,
    ) -> Request<'a, FanOut<S>, M> {
        self.0.request_of(RequestBody::of_view(body))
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
