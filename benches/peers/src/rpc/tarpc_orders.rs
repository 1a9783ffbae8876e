//! [`TarpcOrders`]: tarpc's caller, relay and origin of orders. A kept order is sent as an `Arc`,
//! so nothing is cloned.

use std::net::Ipv4Addr;
use std::sync::Arc;

use chinwag::Runtime;
use futures_lite::StreamExt;
use tarpc::serde_transport::Transport;
use tarpc::server::{BaseChannel, Channel};
use tarpc::tokio_serde::formats::Bincode;
use tarpc::{client, context};
use tokio::net::{TcpListener, TcpStream};

use super::super::contender::Caller;
use super::super::floor::Wire;
use super::super::orders::{Kept, Order, Servers, Shape};

#[tarpc::service]
trait Shop {
    async fn total(order: Arc<Order>) -> u64;
    async fn get(size: u64) -> Arc<Order>;
}

#[derive(Clone)]
enum Server {
    Origin(Arc<Kept<Arc<Order>>>),
    Relay(ShopClient),
}

impl Shop for Server {
    async fn total(self, _: context::Context, order: Arc<Order>) -> u64 {
        order.size() as u64
    }

    async fn get(self, cx: context::Context, size: u64) -> Arc<Order> {
        match self {
            Self::Origin(orders) => orders.get(size).clone(),
            Self::Relay(origin) => origin.get(cx, size).await.expect("answered"),
        }
    }
}

pub(in crate::rpc) struct TarpcOrders {
    origin: ShopClient,
    relay: ShopClient,
}

impl TarpcOrders {
    pub(in crate::rpc) async fn start<W: Wire>(runtime: Arc<dyn Runtime>) -> Self {
        let wire = W::new(&*runtime);
        let origin = Server::Origin(Arc::new(Kept::new(Arc::new)));
        let relay = Server::Relay(connect(&wire, origin.clone()).await);
        Self { origin: connect(&wire, origin).await, relay: connect(&wire, relay).await }
    }
}

/// Opens a connection that `server` serves.
async fn connect(wire: &impl Wire, server: Server) -> ShopClient {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a free port");
    let dialled = TcpStream::connect(listener.local_addr().expect("bound"));
    let (dialled, (accepted, _)) =
        tokio::try_join!(dialled, listener.accept()).expect("it listens");
    for stream in [&dialled, &accepted] {
        stream.set_nodelay(true).expect("a socket");
    }
    let [near, far] = wire.open(dialled, accepted).await;

    let channel = BaseChannel::with_defaults(Transport::from((far, Bincode::default())));
    tokio::spawn(channel.execute(server.serve()).for_each(|handler| {
        tokio::spawn(handler);
    }));
    ShopClient::new(client::Config::default(), Transport::from((near, Bincode::default()))).spawn()
}

impl Servers for TarpcOrders {
    fn caller(&self, shape: Shape, size: usize) -> impl Caller {
        let shop = if matches!(shape, Shape::Relay) { &self.relay } else { &self.origin };
        Customer { shop: shop.clone(), shape, size: size as u64, order: Order::new(size).into() }
    }
}

#[derive(Clone)]
struct Customer {
    shop: ShopClient,
    shape: Shape,
    size: u64,
    order: Arc<Order>,
}

impl Caller for Customer {
    async fn call(&mut self) {
        let cx = context::current();
        let found = match self.shape {
            Shape::Read => self.shop.total(cx, self.order.clone()).await,
            _ => self.shop.get(cx, self.size).await.map(|order| order.size() as u64),
        };
        assert_eq!(found.expect("answered"), self.size);
    }
}
