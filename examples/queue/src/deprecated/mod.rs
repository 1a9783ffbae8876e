//! The life of a process after its start, which `main` and the simulated tests share.

use std::sync::Arc;

use chinwag_tokio::Node;
use futures_lite::future::or;

use crate::{Error, Queue};

/// Runs the queue that is `starting` until it fails or `terminated` returns. Then the node leaves.
///
/// # Errors
/// The queue has not started or has failed, so the process should be restarted. Or the node has
/// ended before its leave.
pub async fn serve(
    node: &Node,
    starting: impl Future<Output = Result<Arc<Queue>, Error>>,
    terminated: impl Future,
) -> Result<(), Error> {
    let failed = async { Err(starting.await?.failed().await) };
    let stopped = async {
        terminated.await;
        Ok(())
    };
    let result = or(failed, stopped).await;
    node.leave().await?;
    node.shutdown().await;
    result
}
