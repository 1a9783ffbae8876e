//! [`TarpcOrders`]: tarpc's caller, relay and origin of orders. A kept order is sent as an `Arc`,
//! so nothing is cloned.

use std::sync::Arc;

use chinwag::Runtime;
use chinwag_benches::rpc::orders::{Kept, Order, Servers, Shape};
use chinwag_benches::rpc::{Caller, Wire};
use futures_lite::StreamExt;
use tarpc::serde_transport::Transport;
use tarpc::server::{BaseChannel, Channel};
use tarpc::tokio_serde::formats::Bincode;
use tarpc::{client, context};

use super::tarpc::connect;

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

pub(super) struct TarpcOrders {
    origin: ShopClient,
    relay: ShopClient,
}

impl TarpcOrders {
    pub(super) async fn start<W: Wire>(runtime: Arc<dyn Runtime>) -> Self {
        let wire = W::new(&*runtime);
        let origin = Server::Origin(Arc::new(Kept::new(Arc::new)));
        let relay = Server::Relay(serve(&wire, origin.clone()).await);
        Self { origin: serve(&wire, origin).await, relay: serve(&wire, relay).await }
    }
}

/// Opens a connection that `server` serves, and returns its client.
async fn serve(wire: &impl Wire, server: Server) -> ShopClient {
    let [near, far] = connect(wire).await;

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
