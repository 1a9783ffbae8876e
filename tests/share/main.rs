//! The registry and the topics in simulated clusters, and the chat that is built on them.

mod chat;
mod cluster;
mod connections;
mod drains;
mod joining;
mod outages;
mod registry;
mod runtimes;
mod slow_members;
mod swarms;
mod topics;
mod views;
mod waiters;
