//! Clusters with secrets and certificates: attacks, rotation and renewal.

mod attacks;
mod encrypted;
mod guests;
mod names;
mod renewal;
mod rollout;
