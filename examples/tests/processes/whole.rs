//! What happens to clusters of agents, and to hosts with a network between them.

#![cfg(unix)]

mod cluster;
#[allow(dead_code, reason = "the quick suite uses the rest")]
mod common;
#[cfg(target_os = "linux")]
mod hosts;
