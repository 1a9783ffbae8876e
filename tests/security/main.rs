//! Clusters with secrets and certificates: attacks, rotation, renewal and guests.

mod attacks;
mod encrypted;
mod guests;
mod names;
mod renewal;
mod rollout;
