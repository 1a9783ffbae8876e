//! The same echo in other frameworks. The handler takes and returns a typed message
//! `{u64, String, bytes}`.
//!
//! Each has its best settings: `TCP_NODELAY` and `Bytes` where supported, and one connection per
//! client.

#[cfg(feature = "compio")]
mod compio;
mod datacake;
mod tarpc;
mod tarpc_orders;
mod tonic;
mod tonic_orders;

use chinwag_benches::rpc::orders::{self, Measure};
use chinwag_benches::rpc::{Kind, Peers, Plain, Row, Tls, mesh, on_tokio};
use chinwag_benches::table::Role;

use self::datacake::Datacake;
use self::tarpc::{Tarpc, TarpcShops, TarpcTaught};
use self::tarpc_orders::TarpcOrders;
use self::tonic::{Tonic, TonicAllToAll, TonicShops};
use self::tonic_orders::TonicOrders;

/// The rows of the bench `rpc`.
pub const PEERS: Peers = Peers {
    kinds: KINDS,
    // Eight servers with TLS, and a channel from each to each other one.
    meshes: &[Row::new("tonic", Role::Peer, mesh::start::<TonicAllToAll>)],
    balanced: BALANCED,
    taught: &[Row::new("tarpc, as taught", Role::Peer, on_tokio::<TarpcTaught>)],
    orders: ORDERS,
};

const KINDS: &[Kind] = &[
    #[cfg(feature = "compio")]
    Kind::new("compio", "chinwag on compio", Role::Chinwag, compio::start),
    // rkyv over HTTP/2.
    Kind::new("datacake", "datacake-rpc", Role::Peer, on_tokio::<Datacake>),
    // Protobuf over HTTP/2, that is, gRPC.
    Kind::new("tonic", "tonic", Role::Peer, on_tokio::<Tonic>),
    Kind::new("tonic-encrypted", "tonic, encrypted", Role::Peer, on_tokio::<Tonic<true>>),
    // bincode over length-prefixed frames.
    Kind::new("tarpc", "tarpc", Role::Peer, on_tokio::<Tarpc>),
];

const BALANCED: &[Row] = &[
    Row::new("tarpc", Role::Peer, on_tokio::<TarpcShops<Plain>>),
    Row::new("tarpc, encrypted", Role::Peer, on_tokio::<TarpcShops<Tls>>),
    Row::new("tonic", Role::Peer, on_tokio::<TonicShops<false>>),
    Row::new("tonic, encrypted", Role::Peer, on_tokio::<TonicShops<true>>),
];

const ORDERS: &[Row<Measure>] = &[
    Row::new("tarpc", Role::Peer, || orders::start(TarpcOrders::start::<Plain>)),
    Row::new("tarpc, encrypted", Role::Peer, || orders::start(TarpcOrders::start::<Tls>)),
    Row::new("tonic", Role::Peer, || orders::start(|_| TonicOrders::start(false))),
    Row::new("tonic, encrypted", Role::Peer, || orders::start(|_| TonicOrders::start(true))),
];

/// The values of a message's fields other than its body.
const ID: u64 = 7;
const NAME: &str = "a-short-name";
