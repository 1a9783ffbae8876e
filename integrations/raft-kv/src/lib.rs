//! A linearizable key/value service on `chinwag-openraft` (`docs/raft.md`).
//!
//! ```text
//!   Client --> Kv, on the leader --> openraft --> Storage: the log, and the map
//! ```
#![forbid(unsafe_code)]

mod client;
mod service;
mod storage;
mod types;

pub use client::Client;
pub use service::{Kv, KvClient, NotLeader, config};
pub use storage::Storage;
pub use types::{Command, Types};
