//! The same echo in other frameworks. The handler takes and returns a typed message
//! `{u64, String, bytes}`.
//!
//! Each has its best settings: `TCP_NODELAY` and `Bytes` where supported, and one connection per
//! client.

mod datacake;
mod tarpc;
mod tarpc_orders;
mod tonic;
mod tonic_orders;

pub(super) use datacake::Datacake;
pub(super) use tarpc::{Tarpc, TarpcShops, TarpcTaught};
pub(super) use tarpc_orders::TarpcOrders;
pub(super) use tonic::{Tonic, TonicAllToAll, TonicShops};
pub(super) use tonic_orders::TonicOrders;

/// The values of a message's fields other than its body.
const ID: u64 = 7;
const NAME: &str = "a-short-name";
