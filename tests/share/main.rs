//! The registry and the topics in simulated clusters, and the chat that is built on them.

mod chat;
mod cluster;
#[path = "../promises/log.rs"]
mod log;
mod registry;
mod runtimes;
mod swarms;
mod topics;
