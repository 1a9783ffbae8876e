//! Wraps the tutorial's `src/lib.rs` to keep the workspace's build short. Your own crate does not
//! need this file.

#![cfg(feature = "ecosystem")]

#[path = "src/lib.rs"]
mod program;

use std::pin::Pin;

use chinwag_openraft::RedbLog;
use chinwag_tokio::Node;
pub use program::*;

/// Makes rustc compile openraft's generic code here, where the binary and the tests can share it.
/// An `async fn` alone is compiled in each crate that awaits it.
pub fn instantiate(node: Node, log: RedbLog) -> Pin<Box<dyn Future<Output = Result<(), Error>>>> {
    Box::pin(serve(node, log, std::future::pending::<()>()))
}
