//! Kept slots with checkpoints in the store, in the simulator.

use std::time::Duration;

use chinwag::Node;
use chinwag_leases::{Kept, Leases};
use chinwag_sim::{World, secs};
use chinwag_store::{MemoryStorage, Store, StoreExtension};
use futures_util::future::try_join_all;

use crate::leases::held;
use crate::trial::{Meter, Outcome, Trial};

/// An interval with which only the first change of a slot is saved during a trial.
const HOUR: Duration = secs(3_600);

/// Three nodes that keep a text in each slot.
struct Cluster {
    nodes: Vec<Node>,
    texts: Vec<Kept<String>>,
    stores: Vec<Store>,
}

impl Cluster {
    /// Starts the nodes, and gives their slots 20 s to settle.
    async fn start(world: &World, slots: usize, interval: Duration) -> Outcome<Self> {
        let count = u32::try_from(slots)?;
        let boot = move |node: Node| async move {
            let store = StoreExtension::new(MemoryStorage::new()).replicas_at_least(3);
            let store: Store = node.add_extension(store).await?;
            let leases = node.add_extension(Leases::voters([1, 2, 3])).await?;
            let slots = leases.spread("texts", count)?;
            let load = async |_| Ok(String::new());
            Outcome::Ok((slots.keep_with_checkpoints(store.clone(), interval, load)?, store))
        };
        let (nodes, handles) = world.cluster_of(3, boot).await;
        let of_each_host = (0..3).filter_map(|host| handles.get(host));
        let (texts, stores) = of_each_host.unzip();

        world.run_for(secs(20)).await;
        assert_eq!(held(&nodes), slots);
        Ok(Self { nodes, texts, stores })
    }

    /// Returns the position of the node that holds the slot of `key`.
    fn holder(&self, key: &str) -> usize {
        let holder = self.texts.iter().position(|texts| texts.read(key, |_| ()).is_ok());
        holder.expect("each slot has a holder")
    }

    /// Appends `more` to the text of each slot, and returns the number of slots.
    fn append_to_all(&self, more: &str) -> usize {
        let mut count = 0;
        for texts in &self.texts {
            texts.for_each(|_, text| {
                text.push_str(more);
                count += 1;
            });
        }
        count
    }

    fn written(&self) -> u64 {
        self.stores.iter().map(|store| store.stats().written).sum()
    }
}

/// Nearly every slot changes, and saves its checkpoint.
pub(crate) async fn save(trial: &Trial, world: &World) -> Outcome {
    let cluster = Cluster::start(world, trial.size, secs(1)).await?;
    let keys = trial.keys(10 * trial.size);
    let written_before = cluster.written();

    let meter = Meter::start();
    for key in &keys {
        cluster.texts[cluster.holder(key)].with(key, |text| text.push('x'))?;
    }
    world.run_for(secs(2)).await;
    let cost = meter.stop();

    assert!(cluster.written() - written_before >= trial.size as u64 / 2, "the slots have saved");
    Ok(cost)
}

pub(crate) async fn commit_slots(trial: &Trial, world: &World) -> Outcome {
    commit(world, trial.size, trial.keys(trial.size)).await
}

pub(crate) async fn commit_often(trial: &Trial, world: &World) -> Outcome {
    commit(world, 64, trial.keys(trial.size)).await
}

async fn commit(world: &World, slots: usize, keys: Vec<String>) -> Outcome {
    let cluster = Cluster::start(world, slots, HOUR).await?;

    let meter = Meter::start();
    let commits = keys.into_iter().map(|key| {
        let holder = cluster.holder(&key);
        let texts = cluster.texts[holder].clone();
        let commit = async move { texts.commit(key, |text| text.push('x')).await };
        cluster.nodes[holder].runtime().spawn(commit)
    });
    for committed in try_join_all(commits).await? {
        committed?;
    }
    Ok(meter.stop())
}

pub(crate) async fn visit(trial: &Trial, world: &World) -> Outcome {
    let cluster = Cluster::start(world, trial.size, HOUR).await?;

    let meter = Meter::start();
    for _ in 0..100 {
        assert_eq!(cluster.append_to_all("x"), trial.size);
    }
    Ok(meter.stop())
}

pub(crate) async fn stop_slots(trial: &Trial, world: &World) -> Outcome {
    stop(world, trial.size, 100).await
}

pub(crate) async fn stop_bytes(trial: &Trial, world: &World) -> Outcome {
    stop(world, 64, trial.size * 1_000 / 64).await
}

/// All nodes leave at once, while each of the `slots` has `len` unsaved bytes.
async fn stop(world: &World, slots: usize, len: usize) -> Outcome {
    let cluster = Cluster::start(world, slots, HOUR).await?;
    cluster.append_to_all("x");
    world.run_for(secs(3)).await;
    cluster.append_to_all(&"x".repeat(len));
    let written_before = cluster.written();

    let meter = Meter::start();
    try_join_all(cluster.nodes.iter().map(Node::leave)).await?;
    let cost = meter.stop();

    assert!(cluster.written() - written_before >= slots as u64, "the slots have saved");
    Ok(cost)
}
