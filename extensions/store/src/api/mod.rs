//! The highest layer: the types that users call.
//!
//! Each crate that awaits an `async fn` compiles its body again. So the public methods reach large
//! bodies through `#[inline(never)]` functions that return a boxed future.
//!
//! The [glossary](crate::glossary) defines the terms.

pub(crate) mod backup;
mod catch_up;
pub(crate) mod extension;
mod failure;
pub(crate) mod keyspace;
pub mod operator;
mod status;
pub(crate) mod store;
