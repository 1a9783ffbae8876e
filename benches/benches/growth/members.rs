//! Membership and selection, in a simulated cluster of N members.

use std::hint::black_box;

use chinwag::{Consistency, Event, Node};
use chinwag_sim::{World, secs};

use crate::trial::{Meter, Outcome, Trial, run_until};

const NEWS: usize = 10;
const PICKS: usize = 10_000;

/// Starts N nodes, and lets the gossip about their joins die down.
pub(crate) async fn settled(trial: &Trial, world: &World) -> Vec<Node> {
    let nodes = world.cluster(trial.size, |_| Ok::<_, !>(())).await;
    world.run_for(secs(10)).await;
    nodes
}

pub(crate) async fn change_metadata(trial: &Trial, world: &World) -> Outcome {
    let nodes = settled(trial, world).await;
    let mut rng = trial.rng();

    let meter = Meter::start();
    for value in trial.keys(NEWS) {
        let mut watches = Vec::from_iter(nodes.iter().map(Node::watch));
        let index = rng.index(nodes.len());
        nodes[index].set_metadata_entry("news", &value)?;
        watches.remove(index);

        let is_news =
            |event: Event| event.member().is_some_and(|member| member.has("news", &value));
        for watch in &mut watches {
            while !is_news(watch.next().await.ok_or("the node has ended")?) {}
        }
    }
    Ok(meter.stop())
}

pub(crate) async fn broadcast(trial: &Trial, world: &World) -> Outcome {
    let nodes = settled(trial, world).await;
    let mut watches = Vec::from_iter(nodes[1..].iter().map(Node::watch));

    let meter = Meter::start();
    for payload in trial.keys(NEWS) {
        nodes[0].broadcast(payload.as_bytes())?;
        for watch in &mut watches {
            while !matches!(watch.next().await, Some(Event::Broadcast { .. }) | None) {}
        }
    }
    Ok(meter.stop())
}

pub(crate) async fn kill(trial: &Trial, world: &World) -> Outcome {
    let mut nodes = settled(trial, world).await;
    let host = world.choose(nodes.len().try_into()?);
    nodes.remove(host as usize);

    let meter = Meter::start();
    world.now_goes_wrong().kill(host);
    run_until(world, || nodes.iter().all(|node| node.members().live() == nodes.len())).await;
    Ok(meter.stop())
}

pub(crate) async fn select(trial: &Trial, world: &World) -> Outcome {
    let nodes = settled(trial, world).await;

    let meter = Meter::start();
    for _ in 0..PICKS {
        black_box(nodes[0].select(Consistency::Quorum)?);
    }
    Ok(meter.stop())
}

pub(crate) async fn find_owners(trial: &Trial, world: &World) -> Outcome {
    let nodes = settled(trial, world).await;
    let keys = trial.keys(PICKS);

    let meter = Meter::start();
    let group = nodes[0].group(|member| member.id.get() % 2 == 0);
    for key in &keys {
        black_box(group.owners(key, 3)?);
    }
    Ok(meter.stop())
}
