//! The memory of balanced calls: which members fail or are busy, whose turn it is, and how many
//! retries are left. The calls that use it are in `call::balanced`.

pub(crate) mod balancer;
pub(crate) mod retries;
pub(crate) mod rotation;
