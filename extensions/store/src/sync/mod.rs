//! What replicas do with each other: answer, replicate, compare and purge.

pub(crate) mod exchange;
pub(crate) mod exchanger;
pub(crate) mod gather;
pub(crate) mod janitor;
pub(crate) mod peers;
mod readiness;
pub(crate) mod service;
pub(crate) mod shared;
pub(crate) mod spread;
pub(crate) mod survey;
