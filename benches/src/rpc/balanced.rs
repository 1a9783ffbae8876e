//! Balanced calls, as the guides teach them. A generated client spreads them over several
//! servers, the handler waits, and the message has strings and vectors.

use std::sync::Arc;

use chinwag::{Runtime, Secret};
use chinwag_tokio::{Status, View, message, service};

use super::contender::{Caller, Row, Setup, on_tokio};
use super::node::Nodes;
use crate::table::Role;

/// The payload sizes in bytes.
pub(super) const SIZES: [usize; 6] = [32, 1 << 10, 4 << 10, 8 << 10, 16 << 10, 64 << 10];

/// The most bytes of payload in one [`Item`].
const ITEM_LEN_MAX: usize = 256;

/// chinwag's rows.
pub(super) const ROWS: &[Row] = &[
    Row::new("chinwag", Role::Main, on_tokio::<Shops<false>>),
    Row::new("chinwag, encrypted", Role::Chinwag, on_tokio::<Shops<true>>),
];

/// The request and the reply of every framework.
#[message(name = "order", reply = Order)]
#[derive(Clone, prost::Message, serde::Serialize, serde::Deserialize)]
pub struct Order {
    /// The lines of the order.
    #[prost(message, repeated, tag = "1")]
    pub items: Vec<Item>,
}

/// A line of an [`Order`].
#[message]
#[derive(Clone, prost::Message, serde::Serialize, serde::Deserialize)]
pub struct Item {
    #[prost(string, tag = "1")]
    name: String,
    /// Floats have the same length in every encoding.
    #[prost(double, repeated, tag = "2")]
    prices: Vec<f64>,
}

impl Order {
    /// Returns an order with `size` bytes of payload, half of them in strings.
    pub fn new(size: usize) -> Self {
        let len = size.min(ITEM_LEN_MAX);
        let item =
            Item { name: "x".repeat(len / 2), prices: vec![0.5; len / 2 / size_of::<f64>()] };
        Self { items: vec![item; size / len] }
    }
}

struct Shop;

#[service(name = "shop")]
impl Shop {
    async fn order(&self, order: View<Order>) -> Result<Order, Status> {
        let order = order.into_owned()?;
        futures_lite::future::yield_now().await;
        Ok(order)
    }
}

struct Shops<const IS_ENCRYPTED: bool>(Nodes);

impl<const IS_ENCRYPTED: bool> Setup for Shops<IS_ENCRYPTED> {
    type Caller = Customer;

    async fn start(runtime: Arc<dyn Runtime>, connections: usize) -> Self {
        let secret = IS_ENCRYPTED.then(|| Secret::from_bytes([7; 32]));
        let nodes = Nodes::start_with(&runtime, connections, secret.as_ref()).await;
        nodes.servers.iter().for_each(|node| node.add_service(Shop).expect("the first"));
        Self(nodes)
    }

    fn caller(&self, _: usize, size: usize) -> Customer {
        Customer { shop: ShopClient(self.0.client.balanced()), order: Order::new(size) }
    }
}

#[derive(Clone)]
struct Customer {
    shop: ShopClient<chinwag::Balanced<Shop>>,
    order: Order,
}

impl Caller for Customer {
    /// Builds each request and copies each reply out of its view, because the peers have to.
    async fn call(&mut self) {
        let order = self.order.clone();
        let reply = self.shop.order(&order).await.expect("echoed");
        assert_eq!(reply.into_owned().expect("valid").items.len(), order.items.len());
    }
}
