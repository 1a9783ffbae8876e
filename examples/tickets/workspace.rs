//! Wraps the tutorial's `src/lib.rs` to keep the workspace's build short. Your own crate does not
//! need this file.

#![cfg(feature = "ecosystem")]

#[path = "src/lib.rs"]
mod program;

pub use program::*;
