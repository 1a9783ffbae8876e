//! Leases and kept slots, in the simulator.

use std::collections::BTreeSet;

use chinwag::{Node, Outgoing, Status, View, message, service};
use chinwag_leases::{Kept, Leases, NotHolder};
use chinwag_sim::{World, secs};
use futures_util::future::try_join_all;

use crate::trial::{Meter, Outcome, Trial, each, run_until};

/// The number of nodes, unless a case varies it. The last one is no voter.
const NODES: usize = 4;
const LAST_HOST: u32 = 3;

type Shards = Kept<BTreeSet<String>>;

#[message(name = "insert", reply = Vec<Result<bool, NotHolder>>)]
struct Insert(Vec<String>);

struct Names(Shards);

#[service(name = "names")]
impl Names {
    async fn insert(&self, keys: View<Insert>) -> Vec<Result<bool, NotHolder>> {
        let insert = |key: &str| self.0.with(key, |names| names.insert(key.into()));
        keys.0.iter().map(|key| insert(key)).collect()
    }

    #[method(name = "count", subscription)]
    async fn count(&self, key: String, mut counts: Outgoing<u64>) -> Result<(), Status> {
        let count = self.0.read(key, BTreeSet::len)?;
        counts.send(&(count as u64)).await?;
        std::future::pending().await
    }
}

/// Nodes that keep a set of names in each slot.
struct Cluster {
    nodes: Vec<Node>,
    shards: Vec<Shards>,
    slots: usize,
}

impl Cluster {
    /// Starts the nodes, and gives their slots 20 s to settle.
    async fn start(world: &World, count: usize, slots: usize) -> Outcome<Self> {
        let (nodes, leases) = start_leases(world, count).await;
        Self::spread(world, nodes, &leases, slots).await
    }

    async fn spread(
        world: &World,
        nodes: Vec<Node>,
        leases: &[Leases],
        slots: usize,
    ) -> Outcome<Self> {
        let mut shards = Vec::new();
        for (node, leases) in nodes.iter().zip(leases) {
            let kept = keep(leases, slots)?;
            node.add_service(Names(kept.clone()))?;
            shards.push(kept);
        }
        world.run_for(secs(20)).await;
        assert_eq!(held(&nodes), slots);
        Ok(Self { nodes, shards, slots })
    }

    /// Inserts `keys` in one batch, and returns the number of those that are new.
    async fn insert(&self, keys: Vec<String>) -> Outcome<usize> {
        let batch = self.shards[0].slots().batch(keys, |key| key);
        let results = batch.call(|client, keys| async move {
            Ok(NamesClient(client).insert(&Insert(keys)).await?.into_owned()?)
        });
        let results = results.await.into_iter().map(|result| result.map(usize::from));
        Ok(results.sum::<Result<_, Status>>()?)
    }

    /// Waits until the nodes before the last hold all slots.
    async fn take_over(&self, world: &World) {
        run_until(world, || held(&self.nodes[..NODES - 1]) == self.slots).await;
    }
}

async fn start_leases(world: &World, count: usize) -> (Vec<Node>, Vec<Leases>) {
    let boot = async |node: Node| node.add_extension(Leases::voters([1, 2, 3])).await;
    let (nodes, leases) = world.cluster_of(count, boot).await;
    (nodes, Vec::from_iter((0..).take(count).filter_map(|host| leases.get(host))))
}

fn keep(leases: &Leases, slots: usize) -> Outcome<Shards> {
    Ok(leases.spread("names", slots.try_into()?)?.keep(async |_| Ok(BTreeSet::new()))?)
}

pub(crate) fn held(nodes: &[Node]) -> usize {
    let counts = nodes.iter().filter_map(|node| node.stats().extension("chinwag_leases_held"));
    counts.sum::<u64>().try_into().expect("few slots")
}

pub(crate) async fn grant(trial: &Trial, world: &World) -> Outcome {
    let (nodes, leases) = start_leases(world, NODES).await;

    let meter = Meter::start();
    let _cluster = Cluster::spread(world, nodes, &leases, trial.size).await?;
    Ok(meter.stop())
}

pub(crate) async fn hold(trial: &Trial, world: &World) -> Outcome {
    let _cluster = Cluster::start(world, trial.size, 256).await?;

    let meter = Meter::start();
    world.run_for(secs(10)).await;
    Ok(meter.stop())
}

pub(crate) async fn kill(trial: &Trial, world: &World) -> Outcome {
    let cluster = Cluster::start(world, NODES, trial.size).await?;

    let meter = Meter::start();
    world.now_goes_wrong().kill(LAST_HOST);
    cluster.take_over(world).await;
    Ok(meter.stop())
}

pub(crate) async fn call(trial: &Trial, world: &World) -> Outcome {
    let cluster = Cluster::start(world, NODES, trial.size).await?;
    let keys = trial.keys(trial.size);

    let meter = Meter::start();
    each(keys, |key| {
        let client = NamesClient(cluster.shards[0].slots().client(&key));
        async move { client.insert(&Insert(vec![key])).await }
    })
    .await?;
    Ok(meter.stop())
}

/// Each subscription gets one chunk, and then stays open for 5 s.
pub(crate) async fn subscribe(trial: &Trial, world: &World) -> Outcome {
    let cluster = Cluster::start(world, NODES, trial.size).await?;
    let keys = trial.keys(trial.size);

    let meter = Meter::start();
    let opens = keys.into_iter().map(|key| {
        let client = NamesClient(cluster.shards[0].slots().client(&key));
        async move {
            let mut subscription = client.count(key).await?;
            subscription.next().await.ok_or("the subscription has ended")??;
            Outcome::Ok(subscription)
        }
    });
    let _subscriptions = try_join_all(opens).await?;
    world.run_for(secs(5)).await;
    Ok(meter.stop())
}

pub(crate) async fn batch(trial: &Trial, world: &World) -> Outcome {
    let cluster = Cluster::start(world, NODES, 64).await?;
    let keys = trial.keys(trial.size);

    let meter = Meter::start();
    assert_eq!(cluster.insert(keys).await?, trial.size);
    Ok(meter.stop())
}

pub(crate) async fn join(trial: &Trial, world: &World) -> Outcome {
    let (mut nodes, leases) = start_leases(world, NODES).await;
    let newcomer = nodes.split_off(NODES - 1);
    let _cluster = Cluster::spread(world, nodes, &leases, trial.size).await?;

    let meter = Meter::start();
    let _kept = keep(&leases[NODES - 1], trial.size)?;
    world.run_for(secs(10)).await;
    assert!(held(&newcomer) > trial.size / NODES / 2, "the new node has its share");
    Ok(meter.stop())
}

pub(crate) async fn move_slots(trial: &Trial, world: &World) -> Outcome {
    leave(world, trial.size, trial.keys(trial.size)).await
}

pub(crate) async fn move_keys(trial: &Trial, world: &World) -> Outcome {
    leave(world, 64, trial.keys(trial.size)).await
}

async fn leave(world: &World, slots: usize, keys: Vec<String>) -> Outcome {
    let cluster = Cluster::start(world, NODES, slots).await?;
    cluster.insert(keys.clone()).await?;

    let meter = Meter::start();
    world.now_goes_wrong().leave(LAST_HOST);
    cluster.take_over(world).await;
    let cost = meter.stop();

    assert_eq!(cluster.insert(keys).await?, 0, "no name is lost");
    Ok(cost)
}
