//! Runs a part of chinwag in supervised processes, under chaos.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use chinwag::Node;
use chinwag::runtime::BoxFuture;
use chinwag_sim::{Chaos, Process, Supervisor, World, secs};
use futures_util::future::{Either, select};

use crate::cases::{Case, case};
use crate::wait::holds_by;

/// The result of a part, which runs until it fails.
pub type Failure = Result<!, Box<dyn Error + Send + Sync>>;

type Part = Arc<dyn Fn(Node) -> BoxFuture<Failure> + Send + Sync>;

/// Returns the cases for the `time` of [`run`]. Only long chaos has long outages.
pub fn times() -> [Case<Duration>; 2] {
    [case("short chaos", 0..9, secs(30)), case("long chaos", [9], secs(180))]
}

/// Runs `part` on the node of each process of `hosts` hosts, whose ids count from 1. Returns when
/// the faults, which last for `time`, are over and the views have converged.
pub async fn run<F: Future<Output = Failure> + Send + 'static>(
    world: &World,
    hosts: u32,
    time: Duration,
    part: impl Fn(Node) -> F + Send + Sync + 'static,
) {
    world.name("all", 0..hosts);
    world.chaos(Chaos::lasting(time));
    let own = world.clone();
    let part: Part = Arc::new(move |node| Box::pin(part(node)));
    let main = move |process| main(own.clone(), process, part.clone());
    world.processes(hosts as usize, Supervisor::restarting_after(secs(1)), main).await;
    world.run_for(time.saturating_sub(world.now())).await;
    world.calm().converges_within(secs(200)).await;
}

/// Waits until the nodes of all `hosts` are ready, and panics after two minutes.
pub async fn until_all_are_ready(world: &World, hosts: u32) {
    let deadline = world.now() + secs(120);
    let readiness = |host| world.node(host).map(|node| node.readiness());
    let is_ready = |host| readiness(host).is_some_and(|readiness| readiness.is_ready());

    let are_ready = holds_by(world, deadline, secs(1), async || (0..hosts).all(is_ready)).await;
    assert!(are_ready, "not all hosts are ready: {:?}", Vec::from_iter((0..hosts).map(readiness)));
}

async fn main(
    world: World,
    process: Process<()>,
    part: Part,
) -> Result<(), Box<dyn Error + Send + Sync>> {
    let builder = Node::builder(u64::from(process.host()) + 1, "0.0.0.0:7000".parse()?);
    let builder = builder.cluster("parts").seeds(["all:7000"]);
    let node = builder.start_on(world.runtime(process.host())).await?;
    process.ready(());
    match select(part(node.clone()), process.terminated()).await {
        Either::Left((Err(error), _)) => Err(error),
        // The part keeps its handles during the leave.
        Either::Right(((), _part)) => Ok(node.leave().await.map(drop)?),
    }
}
