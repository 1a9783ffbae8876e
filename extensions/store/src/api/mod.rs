//! The highest layer: what users hold.

pub(crate) mod extension;
mod failure;
pub(crate) mod keyspace;
pub mod operator;
pub(crate) mod store;
