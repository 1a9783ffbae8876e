//! The highest layer: the types that users call.

pub(crate) mod backup;
pub(crate) mod extension;
mod failure;
pub(crate) mod keyspace;
pub mod operator;
mod status;
pub(crate) mod store;
