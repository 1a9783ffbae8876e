//! The *peers*: other projects that chinwag is measured beside. They are a workspace of their own,
//! so that the main lock file has none of them.
//!
//! The measurements are those of `chinwag-benches`. Each module here has the rows that one of its
//! benches adds to chinwag's, and the bench of the same name runs them all:
//!
//! ```text
//!   cargo bench --manifest-path benches/peers/Cargo.toml --bench rpc
//! ```
//!
//! `--features compio` adds a row for chinwag on compio to `rpc`. The package in the folder `etcd`
//! measures Raft beside etcd.
#![forbid(unsafe_code)]

pub mod clock;
pub mod cluster;
pub mod detection;
pub mod membership;
pub mod network;
pub mod rpc;
pub mod secure;
pub mod share;
pub mod sim;
pub mod store;
