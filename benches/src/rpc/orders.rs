//! [`Framework`]: calls whose structured message is read in place, kept by a server, or relayed.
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
use super::contender::Caller;
#[cfg(feature = "peers")]
use super::floor::{Plain, Tls};
use super::measure;
#[cfg(feature = "peers")]
use super::peers::{TarpcOrders, TonicOrders};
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
pub(super) enum Shape {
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
pub(super) trait Servers: Send + 'static {
    /// Returns a caller of orders with `size` bytes.
    fn caller(&self, shape: Shape, size: usize) -> impl Caller;
}

/// A function that makes some calls per caller, of a shape and size. It returns the CPU time of a
/// call in microseconds.
pub(super) type Measure = Box<dyn Fn(Shape, usize, usize) -> f64>;

/// A framework, and its way to send orders.
pub(super) struct Framework {
    pub(super) label: &'static str,
    pub(super) role: Role,
    pub(super) start: fn() -> Measure,
}

impl Framework {
    /// All that are enabled in this build.
    pub(super) const EVERY: &[Self] = &[
        Self::new("chinwag", Role::Main, || start(|on| Nodes::plain(on, Sending::Views))),
        Self::new("chinwag, borrowed value", Role::Chinwag, || {
            start(|on| Nodes::plain(on, Sending::Borrowed))
        }),
        Self::new("chinwag, owned values", Role::Chinwag, || {
            start(|on| Nodes::plain(on, Sending::Owned))
        }),
        Self::new("chinwag, encrypted", Role::Chinwag, || start(Nodes::encrypted)),
        #[cfg(feature = "peers")]
        Self::new("tarpc", Role::Peer, || start(TarpcOrders::start::<Plain>)),
        #[cfg(feature = "peers")]
        Self::new("tarpc, encrypted", Role::Peer, || start(TarpcOrders::start::<Tls>)),
        #[cfg(feature = "peers")]
        Self::new("tonic", Role::Peer, || start(|_| TonicOrders::start(false))),
        #[cfg(feature = "peers")]
        Self::new("tonic, encrypted", Role::Peer, || start(|_| TonicOrders::start(true))),
    ];

    const fn new(label: &'static str, role: Role, start: fn() -> Measure) -> Self {
        Self { label, role, start }
    }
}

/// Starts servers on two threads of their own.
fn start<S: Servers, F>(servers: impl FnOnce(Arc<dyn Runtime>) -> F) -> Measure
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
#[derive(Clone)]
#[cfg_attr(feature = "peers", derive(prost::Message, serde::Serialize, serde::Deserialize))]
pub(super) struct Order {
    #[cfg_attr(feature = "peers", prost(message, repeated, tag = "1"))]
    items: Vec<Item>,
}

#[message]
#[derive(Clone)]
#[cfg_attr(feature = "peers", derive(prost::Message, serde::Serialize, serde::Deserialize))]
struct Item {
    #[cfg_attr(feature = "peers", prost(string, tag = "1"))]
    code: String,
    #[cfg_attr(feature = "peers", prost(string, tag = "2"))]
    name: String,
    /// Floats have the same length in every encoding.
    #[cfg_attr(feature = "peers", prost(double, repeated, tag = "3"))]
    prices: Vec<f64>,
}

impl Order {
    /// Returns an order with `size` bytes of payload, half of them in strings.
    pub(super) fn new(size: usize) -> Self {
        let item = Item { code: "c".repeat(16), name: "n".repeat(48), prices: vec![0.5; 8] };
        Self { items: vec![item; size / ITEM_LEN] }
    }

    /// Reads each item, and returns the order's size.
    pub(super) fn size(&self) -> usize {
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
pub(super) struct Kept<T>([T; SIZES.len()]);

impl<T> Kept<T> {
    pub(super) fn new(keep: impl Fn(Order) -> T) -> Self {
        Self(SIZES.map(|size| keep(Order::new(size))))
    }

    pub(super) fn get(&self, size: u64) -> &T {
        &self.0[SIZES.iter().position(|known| *known as u64 == size).expect("one of the sizes")]
    }
}
