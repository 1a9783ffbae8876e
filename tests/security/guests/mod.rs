//! The holder of a guest's certificate: what it cannot do, and what it can (`docs/protocol.md`
//! §5.19).

mod access;
mod cluster;
mod frames;
mod gateway;
#[cfg(unix)]
mod recipe;
mod refusals;
mod starvation;
