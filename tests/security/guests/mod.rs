//! Guests of a secure cluster: what the holder of a guest's certificate can and cannot do
//! (`docs/protocol.md` §5.19), and a guest's calls while the cluster's security changes.

mod access;
mod cluster;
mod frames;
mod gateway;
#[cfg(unix)]
mod recipe;
mod refusals;
mod rollout;
mod starvation;
