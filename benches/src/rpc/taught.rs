//! The call that the guides teach, beside the best case.
//!
//! The *taught* call is balanced over four members and encrypted. Its method needs a condition, and
//! its handler yields once. The *bare* call has none of that. Both have messages of the same shape.

use std::sync::Arc;

use bytes::Bytes;
use chinwag::{Balanced, Runtime, Secret};
use chinwag_tokio::{Status, View, message, service};

use super::contender::{Caller, Row, Setup, on_tokio};
use super::node::{NAME, Nodes, Typed};
use super::{CONNECTIONS, counted};
use crate::table::Role;

/// The payload size in bytes.
pub(super) const SIZE: usize = 100;

/// The name of the taught call in tables.
pub const TAUGHT: &str = "chinwag, as taught";

/// The name of the bare call in the tables of the taught call.
pub(super) const BARE: &str = "chinwag, bare";

/// chinwag's rows.
pub(super) const ROWS: &[Row] = &[
    Row::new(BARE, Role::Chinwag, on_tokio::<Typed>),
    Row::new(TAUGHT, Role::Main, on_tokio::<Depots>),
];

/// Runs `callers` callers, each of which makes `count` taught calls, for a counter of instructions.
pub fn taught_calls(callers: usize, count: u64) {
    let start = async |runtime| {
        let depots = Depots::start(runtime, CONNECTIONS).await;
        let caller = depots.caller(0, SIZE);
        (depots, caller)
    };
    counted::calls_of(start, callers, count);
}

#[message(name = "parcel", reply = Parcel)]
struct Parcel {
    id: u64,
    name: String,
    body: Bytes,
}

struct Depot;

#[service(name = "depot", needs = ["stock"])]
impl Depot {
    async fn echo(&self, parcel: View<Parcel>) -> Result<Parcel, Status> {
        futures_lite::future::yield_now().await;

        let body = parcel.bytes().slice_ref(&parcel.body);
        Ok(Parcel { id: parcel.id.to_native(), name: parcel.name.as_str().to_owned(), body })
    }
}

struct Depots(Nodes);

impl Setup for Depots {
    type Caller = Sender;

    async fn start(runtime: Arc<dyn Runtime>, connections: usize) -> Self {
        let secret = Secret::from_bytes([7; 32]);
        let nodes = Nodes::start_with(&runtime, connections, Some(&secret)).await;
        for server in &nodes.servers {
            server.condition("stock").set_ready();
            server.add_service(Depot).expect("the first");
        }
        Self(nodes)
    }

    fn caller(&self, _: usize, size: usize) -> Sender {
        let parcel = Parcel { id: 7, name: NAME.into(), body: vec![7; size].into() };
        Sender { depot: DepotClient(self.0.client.balanced()), parcel: Arc::new(parcel) }
    }
}

#[derive(Clone)]
struct Sender {
    depot: DepotClient<Balanced<Depot>>,
    parcel: Arc<Parcel>,
}

impl Caller for Sender {
    async fn call(&mut self) {
        let reply = self.depot.echo(&self.parcel).await.expect("echoed");
        assert!(reply.id == self.parcel.id && reply.body.len() == self.parcel.body.len());
    }
}
