//! Ordinary tokio code in the simulator. `tests/ecosystem` has the libraries that build on tokio.

#[expect(dead_code, reason = "the example's `main` reads its arguments")]
#[path = "../../examples/actor.rs"]
mod actor;
mod failures;
mod golden;
#[cfg(target_os = "linux")]
mod like_linux;
mod processes;
mod programs;
mod races;
mod sockets;
mod tasks;

use chinwag::Node;

/// Runs `work` as a tokio task in the process of `node`.
async fn on<T: Send + 'static>(node: &Node, work: impl Future<Output = T> + Send + 'static) -> T {
    let task = node.runtime().spawn(async { tokio::spawn(work).await });
    task.await.expect("the node runs").expect("its process runs")
}
