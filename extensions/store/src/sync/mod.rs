//! What replicas do with each other: answer, replicate, compare and purge.

pub(crate) mod exchange;
pub(crate) mod gather;
pub(crate) mod janitor;
mod join;
pub(crate) mod peers;
pub(crate) mod service;
pub(crate) mod spread;
