//! The registry.

use std::sync::mpsc;

use chinwag_share::{Registry, RegistryExtension};
use chinwag_sim::{World, secs};
use chinwag_tokio::Node;

use crate::trial::{Meter, Outcome, PATIENCE, Trial, cluster, start_node, until};

const VALUE: [u8; 32] = [7; 32];

async fn add(node: &Node) -> Outcome<Registry> {
    Ok(node.add_extension(RegistryExtension::new().timeout(PATIENCE)).await?)
}

async fn start(count: usize) -> Outcome<(Vec<Node>, Vec<Registry>)> {
    let nodes = cluster(count).await?;
    let mut registries = Vec::new();
    for node in &nodes {
        registries.push(add(node).await?);
    }
    // An entry of each member shows that its stream to the others is open.
    registries.iter().try_for_each(|registry| registry.set("up", ""))?;
    until(|| registries.iter().all(|registry| registry.get("up").len() == count)).await;
    Ok((nodes, registries))
}

async fn fill(registry: &Registry, keys: &[String]) -> Outcome<()> {
    keys.iter().try_for_each(|key| registry.set(key, VALUE))?;
    Ok(registry.flush().await?)
}

pub(crate) async fn set(trial: &Trial) -> Outcome {
    let (_nodes, registries) = start(3).await?;
    let keys = trial.keys(trial.size);

    let meter = Meter::start();
    fill(&registries[0], &keys).await?;
    for key in &keys {
        assert_eq!(registries[1].get(key).len(), 1);
        assert_eq!(registries[2].list(key).len(), 1);
    }
    assert!(keys.iter().all(|key| registries[0].remove(key)));
    registries[0].flush().await?;
    Ok(meter.stop())
}

pub(crate) async fn watch(trial: &Trial) -> Outcome {
    let (_nodes, registries) = start(2).await?;
    let keys = trial.keys(trial.size);

    let meter = Meter::start();
    let watches = Vec::from_iter(keys.iter().map(|key| registries[1].watch(key)));
    fill(&registries[0], &keys).await?;
    for mut watch in watches {
        watch.next().await.ok_or("the watch has ended")?;
    }
    Ok(meter.stop())
}

pub(crate) async fn copy(trial: &Trial) -> Outcome {
    let (nodes, registries) = start(1).await?;
    fill(&registries[0], &trial.keys(trial.size)).await?;
    let node = start_node(2, nodes.first()).await?;
    node.wait_for(|view| view.live() == 2, PATIENCE).await?;

    let meter = Meter::start();
    let mut changes = add(&node).await?.watch("");
    for _ in 0..trial.size {
        changes.next().await.ok_or("the watch has ended")?;
    }
    Ok(meter.stop())
}

/// Each request sets an entry and flushes, while one of five members stalls.
pub(crate) async fn flush(trial: &Trial) -> Outcome {
    let (nodes, registries) = start(4).await?;
    let keys = trial.keys(trial.size);

    // The fifth member has a thread of its own, which the trial can block.
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    let thread = Box::leak(Box::new(builder.worker_threads(1).enable_all().build()?));
    let seed = nodes[0].clone();
    let fifth = thread.spawn(async move {
        let node = start_node(5, Some(&seed)).await?;
        let registry = add(&node).await?;
        registry.set("up", "")?;
        registry.watch("ping").next().await;
        Outcome::Ok((node, registry))
    });
    registries[0].set("ping", "")?;
    let _fifth = fifth.await??;
    until(|| registries[0].get("up").len() == 5).await;

    let (resume, resumed) = mpsc::channel::<()>();
    let (stalls, stalled) = tokio::sync::oneshot::channel();
    thread.spawn(async move {
        _ = stalls.send(());
        _ = resumed.recv();
    });
    stalled.await?;

    let meter = Meter::start();
    let mut flushes = Vec::new();
    for key in &keys {
        let registry = registries[0].clone();
        registry.set(key, VALUE)?;
        flushes.push(tokio::spawn(async move { registry.flush().await }));
        // The next request comes once a healthy member has this entry.
        registries[1].watch(key).next().await;
    }
    drop(resume);
    for flush in flushes {
        flush.await??;
    }
    Ok(meter.stop())
}

pub(crate) async fn spread(trial: &Trial, world: &World) -> Outcome {
    let boot = async |node: chinwag::Node| node.add_extension(RegistryExtension::new()).await;
    let (_, registries) = world.cluster_of(trial.size, boot).await;
    let registry = registries.get(0).ok_or("the node has ended")?;
    world.run_for(secs(2)).await;

    let meter = Meter::start();
    for key in trial.keys(100) {
        fill(&registry, &[key]).await?;
    }
    Ok(meter.stop())
}
