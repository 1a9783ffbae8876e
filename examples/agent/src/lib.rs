//! The parts that the examples `agent`, `quickstart` and `kv` share. They are a package of their
//! own, so that the quickstart builds nothing that only other examples need.
#![forbid(unsafe_code)]

pub mod agent;
pub mod process;
pub mod runtime;
pub mod story;
