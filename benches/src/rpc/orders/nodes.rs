//! [`Nodes`]: chinwag's caller, relay and origin of orders.

use std::sync::Arc;

use chinwag::{Runtime, Secret};
use chinwag_tokio::{ByView, Context, NodeId, Status, View, service};

use super::{Kept, Order, Servers, Shape};
use crate::rpc::contender::Caller;
use crate::rpc::node::{self, JOIN_TIMEOUT};

/// The form in which nodes keep and send an order.
#[derive(Clone, Copy)]
pub(super) enum Sending {
    /// A view, which is never encoded again.
    Views,
    /// A value, which is encoded for each call. A relay passes on the view that it receives.
    Borrowed,
    /// A value, which is cloned for each reply. Each server decodes the orders that it receives.
    Owned,
}

struct Shop {
    sending: Sending,
    values: Kept<Order>,
    views: Kept<View<Order>>,
    origin: NodeId,
}

#[service(name = "orders")]
impl Shop {
    async fn total(&self, order: View<Order>) -> Result<u64, Status> {
        Ok(match self.sending {
            Sending::Owned => order.into_owned()?.size() as u64,
            _ => order.size() as u64,
        })
    }

    #[method(name = "view")]
    async fn view(&self, size: u64) -> Result<View<Order>, Status> {
        Ok(match self.sending {
            Sending::Views => self.views.get(size).clone(),
            _ => View::of(self.values.get(size))?,
        })
    }

    #[method(name = "relay view")]
    async fn relay_view(&self, cx: &Context, size: u64) -> Result<View<Order>, Status> {
        ShopClient(cx.client(self.origin)).view(size).await
    }

    #[method(name = "value")]
    async fn value(&self, size: u64) -> Order {
        self.values.get(size).clone()
    }

    #[method(name = "relay value")]
    async fn relay_value(&self, cx: &Context, size: u64) -> Result<Order, Status> {
        Ok(ShopClient(cx.client(self.origin)).value(size).await?.into_owned()?)
    }
}

pub(super) struct Nodes {
    nodes: node::Nodes,
    sending: Sending,
}

impl Nodes {
    pub(super) async fn plain(runtime: Arc<dyn Runtime>, sending: Sending) -> Self {
        Self::start(&runtime, sending, None).await
    }

    pub(super) async fn encrypted(runtime: Arc<dyn Runtime>) -> Self {
        Self::start(&runtime, Sending::Views, Some(&Secret::from_bytes([7; 32]))).await
    }

    /// The first server is the origin, and the second is the relay.
    async fn start(runtime: &Arc<dyn Runtime>, sending: Sending, secret: Option<&Secret>) -> Self {
        let nodes = node::Nodes::start_with(runtime, 2, secret).await;
        let origin = nodes.servers[0].id();

        for server in &nodes.servers {
            let values = Kept::new(|order| order);
            let views = Kept::new(|order| View::of(&order).expect("encoded"));
            server.add_service(Shop { sending, values, views, origin }).expect("the first");

            let seen = server.wait_for(|view| view.live() == 3, JOIN_TIMEOUT).await;
            seen.expect("they join within moments");
        }
        Self { nodes, sending }
    }
}

impl Servers for Nodes {
    fn caller(&self, shape: Shape, size: usize) -> impl Caller {
        let server = &self.nodes.servers[usize::from(matches!(shape, Shape::Relay))];
        let shop = ShopClient(self.nodes.client.client(server.id()));
        let value = Arc::new(Order::new(size));
        let view = View::of(&*value).expect("encoded");
        Customer { shop, shape, sending: self.sending, size: size as u64, value, view }
    }
}

#[derive(Clone)]
struct Customer {
    shop: ShopClient,
    shape: Shape,
    sending: Sending,
    size: u64,
    value: Arc<Order>,
    view: View<Order>,
}

impl Caller for Customer {
    async fn call(&mut self) {
        let Self { shop, size, .. } = &*self;
        let total = |total: View<u64>| total.to_native();
        let read = |order: View<Order>| order.size() as u64;

        let found = match (self.shape, self.sending) {
            (Shape::Read, Sending::Views) => shop.by_view().total(&self.view).await.map(total),
            (Shape::Read, _) => shop.total(&self.value).await.map(total),
            (Shape::Kept, Sending::Owned) => shop.value(*size).await.map(read),
            (Shape::Kept, _) => shop.view(*size).await.map(read),
            (Shape::Relay, Sending::Owned) => shop.relay_value(*size).await.map(read),
            (Shape::Relay, _) => shop.relay_view(*size).await.map(read),
        };
        assert_eq!(found.expect("answered"), *size);
    }
}
