//! Processes that only start something, and keep it until they are asked to terminate.

use std::fmt::Display;
use std::pin::pin;

use chinwag_sim::{Handles, Process, Supervisor, World};
use futures_util::future::{Either, select};

/// Runs `start` in each process of `count` hosts, and returns its values. An error of `start` fails
/// the seed. A process that is asked to terminate lets its node leave, if it has one.
pub async fn programs<T, E, F>(
    world: &World,
    count: usize,
    start: impl Fn(u32) -> F + Send + Sync + 'static,
) -> Handles<T>
where
    T: Send + 'static,
    E: Display + 'static,
    F: Future<Output = Result<T, E>> + Send + 'static,
{
    let own = world.clone();
    let main = move |process: Process<T>| {
        let starting = start(process.host());
        run(own.clone(), process, starting)
    };
    world.processes(count, Supervisor::default(), main).await
}

async fn run<T, E: Display>(
    world: World,
    process: Process<T>,
    starting: impl Future<Output = Result<T, E>>,
) -> Result<(), String> {
    let mut starting = pin!(async { starting.await.map_err(|error| format!("{error:#}")) });
    if let Either::Left((started, _)) = select(&mut starting, process.terminated()).await {
        process.ready(started?);
    }
    process.terminated().await;

    if let Some(node) = world.node(process.host()) {
        node.leave().await.map_err(|error| error.to_string())?;
    }
    Ok(())
}
