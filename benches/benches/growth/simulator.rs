//! The simulator itself.

use chinwag::Node;
use chinwag_sim::{Chaos, World, millis, secs};
use futures_util::future::try_join_all;

use crate::members::settled;
use crate::trial::{Meter, Outcome, Trial};

async fn start(world: &World, hosts: usize) -> Vec<Node> {
    world.cluster(hosts, |_| Ok::<_, !>(())).await
}

pub(crate) async fn form(trial: &Trial, world: &World) -> Outcome {
    let meter = Meter::start();
    settled(trial, world).await;
    Ok(meter.stop())
}

pub(crate) async fn idle(trial: &Trial, world: &World) -> Outcome {
    settled(trial, world).await;

    let meter = Meter::start();
    world.run_for(secs(30)).await;
    Ok(meter.stop())
}

pub(crate) async fn chaos(trial: &Trial, world: &World) -> Outcome {
    let time = secs(trial.size as u64);
    world.chaos(Chaos::lasting(time));
    start(world, 5).await;

    let meter = Meter::start();
    world.run_for(time).await;
    Ok(meter.stop())
}

pub(crate) async fn sleep(trial: &Trial, world: &World) -> Outcome {
    let node = start(world, 1).await.remove(0);

    let meter = Meter::start();
    let tasks = trial.numbers(trial.size).into_iter().map(|number| {
        let own = node.clone();
        node.runtime().spawn(async move {
            for _ in 0..10 {
                own.sleep(millis(number % 100)).await;
            }
        })
    });
    try_join_all(tasks).await?;
    Ok(meter.stop())
}
