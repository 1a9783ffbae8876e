//! [`TonicOrders`]: tonic's caller, relay and origin of orders. A kept order is encoded through an
//! `Arc`, so nothing is cloned. Code from `tonic-build` would have to clone it.

use std::sync::Arc;

use bytes::{Buf, BufMut};
use chinwag_benches::rpc::Caller;
use chinwag_benches::rpc::orders::{Kept, Order, Servers, Shape};
use http::uri::PathAndQuery;
use prost::encoding::{DecodeContext, WireType};
use prost::{DecodeError, Message};
use tonic::body::Body;
use tonic::codegen::{BoxFuture, Context, Poll, Service};
use tonic::server::{Grpc, NamedService};
use tonic::transport::Channel;
use tonic::{Request, Response, Status};
use tonic_prost::ProstCodec;
use tower::service_fn;

use super::tonic::listen;

const TOTAL: &str = "/bench.Shop/Total";
const GET: &str = "/bench.Shop/Get";

/// An order that is sent without a clone.
#[derive(Clone)]
struct Shared(Arc<Order>);

impl Message for Shared {
    fn encode_raw(&self, buffer: &mut impl BufMut) {
        self.0.encode_raw(buffer);
    }

    fn merge_field(
        &mut self,
        tag: u32,
        wire_type: WireType,
        buffer: &mut impl Buf,
        cx: DecodeContext,
    ) -> Result<(), DecodeError> {
        Arc::make_mut(&mut self.0).merge_field(tag, wire_type, buffer, cx)
    }

    fn encoded_len(&self) -> usize {
        self.0.encoded_len()
    }

    fn clear(&mut self) {
        self.0 = Arc::default();
    }
}

#[derive(Clone)]
enum Server {
    Origin(Arc<Kept<Shared>>),
    Relay(Channel),
}

impl Server {
    async fn get(self, size: Request<u64>) -> Result<Response<Shared>, Status> {
        let size = size.into_inner();
        Ok(Response::new(match self {
            Self::Origin(orders) => orders.get(size).clone(),
            Self::Relay(origin) => Shared(Arc::new(call(origin, GET, size).await)),
        }))
    }

    async fn total(order: Request<Order>) -> Result<Response<u64>, Status> {
        Ok(Response::new(order.get_ref().size() as u64))
    }
}

impl NamedService for Server {
    const NAME: &'static str = "bench.Shop";
}

impl Service<http::Request<Body>> for Server {
    type Response = http::Response<Body>;
    type Error = !;
    type Future = BoxFuture<Self::Response, Self::Error>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), !>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let server = self.clone();
        match request.uri().path() {
            TOTAL => Box::pin(async move {
                let total = service_fn(Self::total);
                Ok(Grpc::new(ProstCodec::<u64, Order>::default()).unary(total, request).await)
            }),
            GET => Box::pin(async move {
                let get = service_fn(move |size| server.clone().get(size));
                Ok(Grpc::new(ProstCodec::<Shared, u64>::default()).unary(get, request).await)
            }),
            path => panic!("no method has the path {path}"),
        }
    }
}

async fn call<Q, R>(channel: Channel, path: &'static str, request: Q) -> R
where
    Q: Message + 'static,
    R: Message + Default + 'static,
{
    let mut grpc = tonic::client::Grpc::new(channel);
    grpc.ready().await.expect("connected");

    let path = PathAndQuery::from_static(path);
    let reply = grpc.unary(Request::new(request), path, ProstCodec::<Q, R>::default()).await;
    reply.expect("answered").into_inner()
}

pub(super) struct TonicOrders {
    origin: Channel,
    relay: Channel,
}

impl TonicOrders {
    pub(super) async fn start(is_encrypted: bool) -> Self {
        let orders = Kept::new(|order| Shared(Arc::new(order)));
        let origin = listen(Server::Origin(Arc::new(orders)), is_encrypted);
        let relay = Server::Relay(origin.connect().await.expect("it listens"));
        let relay = listen(relay, is_encrypted);
        Self {
            origin: origin.connect().await.expect("it listens"),
            relay: relay.connect().await.expect("it listens"),
        }
    }
}

impl Servers for TonicOrders {
    fn caller(&self, shape: Shape, size: usize) -> impl Caller {
        let shop = if matches!(shape, Shape::Relay) { &self.relay } else { &self.origin };
        let order = Shared(Arc::new(Order::new(size)));
        Customer { shop: shop.clone(), shape, size: size as u64, order }
    }
}

#[derive(Clone)]
struct Customer {
    shop: Channel,
    shape: Shape,
    size: u64,
    order: Shared,
}

impl Caller for Customer {
    async fn call(&mut self) {
        let shop = self.shop.clone();
        let found = match self.shape {
            Shape::Read => call(shop, TOTAL, self.order.clone()).await,
            _ => call::<_, Order>(shop, GET, self.size).await.size() as u64,
        };
        assert_eq!(found, self.size);
    }
}
