//! Calls whose structured message is read in place, kept by a server, or relayed.
//!
//! ```text
//!   Read    caller --order--> origin
//!   Kept    caller <--order-- origin
//!   Relay   caller <--order-- relay <--order-- origin
//! ```

use std::future::Future;
use std::sync::Arc;

use chinwag::Runtime;
use chinwag_tokio::{Tokio, message};

use self::nodes::{Nodes, Sending};
use super::contender::{Caller, Row};
use super::measure;
use crate::table::Role;

mod nodes;

/// The payload sizes in bytes.
pub(super) const SIZES: [usize; 3] = [1 << 10, 16 << 10, 256 << 10];

/// The bytes of payload in one [`Item`].
const ITEM_LEN: usize = 128;

/// The number of callers, which share one connection.
const CALLERS: usize = 64;

/// The route of the order from its sender to its reader.
#[derive(Clone, Copy, Debug)]
pub enum Shape {
    /// The server reads the caller's order.
    Read,
    /// The server replies with an order that it keeps.
    Kept,
    /// The server relays such a reply from another server.
    Relay,
}

impl Shape {
    pub(super) const EVERY: [Self; 3] = [Self::Read, Self::Kept, Self::Relay];
}

/// The servers of one framework, and a connection to each.
pub trait Servers: Send + 'static {
    /// Returns a caller of orders with `size` bytes.
    fn caller(&self, shape: Shape, size: usize) -> impl Caller;
}

/// A function that makes some calls per caller, of a shape and size. It returns the CPU time of a
/// call in microseconds.
pub type Measure = Box<dyn Fn(Shape, usize, usize) -> f64>;

/// chinwag's rows.
pub(super) const ROWS: &[Row<Measure>] = &[
    Row::new("chinwag", Role::Main, || start(|on| Nodes::plain(on, Sending::Views))),
    Row::new("chinwag, borrowed value", Role::Chinwag, || {
        start(|on| Nodes::plain(on, Sending::Borrowed))
    }),
    Row::new("chinwag, owned values", Role::Chinwag, || {
        start(|on| Nodes::plain(on, Sending::Owned))
    }),
    Row::new("chinwag, encrypted", Role::Chinwag, || start(Nodes::encrypted)),
];

/// Starts servers on two threads of their own.
pub fn start<S: Servers, F>(servers: impl FnOnce(Arc<dyn Runtime>) -> F) -> Measure
where
    F: Future<Output = S>,
{
    let host = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    let host = host.expect("threads for a runtime");
    let servers = host.block_on(servers(Arc::new(Tokio::new(host.handle().clone()))));

    Box::new(move |shape, size, count| {
        let callers = std::iter::repeat_n(servers.caller(shape, size), CALLERS);
        measure::cpu(&Tokio::new(host.handle().clone()), callers, count)
    })
}

/// The message of every framework.
#[message(name = "total", reply = u64)]
#[derive(Clone, prost::Message, serde::Serialize, serde::Deserialize)]
pub struct Order {
    #[prost(message, repeated, tag = "1")]
    items: Vec<Item>,
}

/// A line of an [`Order`].
#[message]
#[derive(Clone, prost::Message, serde::Serialize, serde::Deserialize)]
pub struct Item {
    #[prost(string, tag = "1")]
    code: String,
    #[prost(string, tag = "2")]
    name: String,
    /// Floats have the same length in every encoding.
    #[prost(double, repeated, tag = "3")]
    prices: Vec<f64>,
}

impl Order {
    /// Returns an order with `size` bytes of payload, half of them in strings.
    pub fn new(size: usize) -> Self {
        let item = Item { code: "c".repeat(16), name: "n".repeat(48), prices: vec![0.5; 8] };
        Self { items: vec![item; size / ITEM_LEN] }
    }

    /// Reads each item, and returns the order's size.
    pub fn size(&self) -> usize {
        let len = |item: &Item| item.code.len() + item.name.len() + size_of_val(&item.prices[..]);
        self.items.iter().map(len).sum()
    }
}

impl ArchivedOrder {
    /// Reads each item, and returns the order's size.
    fn size(&self) -> usize {
        let len =
            |item: &ArchivedItem| item.code.len() + item.name.len() + size_of_val(&item.prices[..]);
        self.items.iter().map(len).sum()
    }
}

/// An order of each size, in the form in which a server keeps it.
pub struct Kept<T>([T; SIZES.len()]);

impl<T> Kept<T> {
    /// Returns the orders in the form that `keep` gives them.
    pub fn new(keep: impl Fn(Order) -> T) -> Self {
        Self(SIZES.map(|size| keep(Order::new(size))))
    }

    /// Returns the order of `size` bytes.
    pub fn get(&self, size: u64) -> &T {
        &self.0[SIZES.iter().position(|known| *known as u64 == size).expect("one of the sizes")]
    }
}
