//! [`Balancing`]: calls as the guides teach them. A generated client spreads them over several
//! servers, the handler waits, and the message has strings and vectors.

use std::sync::Arc;

use chinwag::{Runtime, Secret};
use chinwag_tokio::{Status, View, message, service};

use super::contender::{Caller, Contender, Setup, on_tokio};
#[cfg(feature = "peers")]
use super::floor::{Plain, Tls};
use super::node::Nodes;
#[cfg(feature = "peers")]
use super::peers::{TarpcShops, TonicShops};
use crate::table::Role;

/// The payload sizes in bytes.
pub(super) const SIZES: [usize; 6] = [32, 1 << 10, 4 << 10, 8 << 10, 16 << 10, 64 << 10];

/// The most bytes of payload in one [`Item`].
const ITEM_LEN_MAX: usize = 256;

/// A framework whose client balances calls, with or without encryption.
pub(super) struct Balancing {
    pub(super) label: &'static str,
    pub(super) role: Role,
    pub(super) start: fn() -> Box<dyn Contender>,
}

impl Balancing {
    /// All that are enabled in this build.
    pub(super) const EVERY: &[Self] = &[
        Self::of::<Shops<false>>("chinwag", Role::Main),
        Self::of::<Shops<true>>("chinwag, encrypted", Role::Chinwag),
        #[cfg(feature = "peers")]
        Self::of::<TarpcShops<Plain>>("tarpc", Role::Peer),
        #[cfg(feature = "peers")]
        Self::of::<TarpcShops<Tls>>("tarpc, encrypted", Role::Peer),
        #[cfg(feature = "peers")]
        Self::of::<TonicShops<false>>("tonic", Role::Peer),
        #[cfg(feature = "peers")]
        Self::of::<TonicShops<true>>("tonic, encrypted", Role::Peer),
    ];

    const fn of<S: Setup>(label: &'static str, role: Role) -> Self {
        Self { label, role, start: on_tokio::<S> }
    }
}

/// The request and the reply of every framework.
#[message(name = "order", reply = Order)]
#[derive(Clone)]
#[cfg_attr(feature = "peers", derive(prost::Message, serde::Serialize, serde::Deserialize))]
pub(crate) struct Order {
    #[cfg_attr(feature = "peers", prost(message, repeated, tag = "1"))]
    pub(super) items: Vec<Item>,
}

#[message]
#[derive(Clone)]
#[cfg_attr(feature = "peers", derive(prost::Message, serde::Serialize, serde::Deserialize))]
pub(crate) struct Item {
    #[cfg_attr(feature = "peers", prost(string, tag = "1"))]
    name: String,
    /// Floats have the same length in every encoding.
    #[cfg_attr(feature = "peers", prost(double, repeated, tag = "2"))]
    prices: Vec<f64>,
}

impl Order {
    /// Returns an order with `size` bytes of payload, half of them in strings.
    pub(super) fn new(size: usize) -> Self {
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
