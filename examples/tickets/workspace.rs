//! Wraps the tutorial's `src/lib.rs` to keep the workspace's build short. Your own crate does not
//! need this file.

#![cfg(feature = "ecosystem")]

#[path = "src/lib.rs"]
mod program;

pub use program::*;

/// Hands out tickets until `stop` completes, or the disk fails.
#[deprecated(note = "use `set_up` within `Node::run`")]
pub async fn serve(
    node: chinwag_tokio::Node,
    log: chinwag_openraft::RedbLog,
    stop: impl Future,
) -> Result<(), Error> {
    Ok(node.run(set_up(&node, log), stop).await?)
}
