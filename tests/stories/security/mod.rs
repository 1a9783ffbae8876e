//! Clusters with secrets and certificates: attacks, rotation and renewal.

mod attacks;
mod encrypted;
mod renewal;
mod rollout;
