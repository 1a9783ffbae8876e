//! The store, with three replicas in memory. [`file`] has the cases of one replica with a file.

pub(crate) mod file;

use std::time::Duration;

use chinwag::View;
use chinwag_store::limits::{BATCH_MAX, VALUE_LEN_MAX};
use chinwag_store::{Bytes, Consistency, Keyspace, MemoryStorage, Storage, Store, StoreExtension};
use chinwag_tokio::Node;

use crate::trial::{Meter, Outcome, PATIENCE, Trial, cluster, each, start_node, until};

const KEYSPACE: &str = "growth";
const VALUE: Bytes = Bytes::from_static(&[7; 100]);

fn extension(storage: impl Storage, replicas: usize) -> StoreExtension {
    StoreExtension::new(storage).replicas_at_least(replicas).timeout(PATIENCE)
}

async fn fill(keyspace: &Keyspace, keys: &[String], level: Consistency) -> Outcome<()> {
    for batch in keys.chunks(BATCH_MAX) {
        keyspace.put_many(batch.iter().map(|key| (key, VALUE)), level).await?;
    }
    Ok(())
}

async fn clear(keyspace: &Keyspace, keys: &[String], level: Consistency) -> Outcome<()> {
    for batch in keys.chunks(BATCH_MAX) {
        keyspace.delete_many(batch, level).await?;
    }
    Ok(())
}

/// Three ready replicas.
struct Cluster {
    nodes: Vec<Node>,
    storages: [MemoryStorage; 3],
    stores: Vec<Store>,
    /// The handle of the first replica.
    keyspace: Keyspace,
}

impl Cluster {
    async fn start(keys: &[String]) -> Outcome<Self> {
        Self::start_with(keys, |storage| extension(storage, 3)).await
    }

    async fn start_with(
        keys: &[String],
        extension: impl Fn(MemoryStorage) -> StoreExtension,
    ) -> Outcome<Self> {
        let nodes = cluster(3).await?;
        let storages = [(); 3].map(|()| MemoryStorage::new());
        let mut stores = Vec::new();
        for (node, storage) in nodes.iter().zip(&storages) {
            stores.push(node.add_extension(extension(storage.clone())).await?);
        }
        for store in &stores {
            store.ready().await?;
        }

        let keyspace = stores[0].keyspace(KEYSPACE)?;
        fill(&keyspace, keys, Consistency::All).await?;
        Ok(Self { nodes, storages, stores, keyspace })
    }

    /// Measures the start of a replica on a new node, until it has `len` keys.
    async fn add_replica(&self, id: u64, storage: MemoryStorage, len: usize) -> Outcome {
        let node = start_node(id, self.nodes.first()).await?;

        let meter = Meter::start();
        let store = node.add_extension(extension(storage, 3)).await?;
        store.ready().await?;
        store.catch_up().await?;
        assert_eq!(store.keyspace(KEYSPACE)?.len().await?, len);
        Ok(meter.stop())
    }
}

pub(crate) async fn put(trial: &Trial) -> Outcome {
    let cluster = Cluster::start(&[]).await?;
    let keys = trial.keys(trial.size);

    let meter = Meter::start();
    each(&keys, |key| cluster.keyspace.put(key, VALUE, Consistency::Quorum)).await?;
    Ok(meter.stop())
}

pub(crate) async fn get(trial: &Trial) -> Outcome {
    let keys = trial.keys(trial.size);
    let cluster = Cluster::start(&keys).await?;

    let meter = Meter::start();
    each(&keys, |key| cluster.keyspace.get(key, Consistency::Quorum)).await?;
    Ok(meter.stop())
}

pub(crate) async fn delete(trial: &Trial) -> Outcome {
    let keys = trial.keys(trial.size);
    let cluster = Cluster::start(&keys).await?;

    let meter = Meter::start();
    each(&keys, |key| cluster.keyspace.delete(key, Consistency::Quorum)).await?;
    Ok(meter.stop())
}

pub(crate) async fn batches(trial: &Trial) -> Outcome {
    let cluster = Cluster::start(&[]).await?;
    let keys = trial.keys(trial.size);

    let meter = Meter::start();
    fill(&cluster.keyspace, &keys, Consistency::All).await?;
    for batch in keys.chunks(BATCH_MAX) {
        cluster.keyspace.get_many(batch, Consistency::Quorum).await?;
        cluster.keyspace.documents(batch, Consistency::Quorum).await?;
    }
    clear(&cluster.keyspace, &keys, Consistency::All).await?;
    Ok(meter.stop())
}

pub(crate) async fn refuse(trial: &Trial) -> Outcome {
    let cluster = Cluster::start(&[]).await?;
    let values = trial.keys(trial.size).into_iter().map(|key| (key, vec![7; VALUE_LEN_MAX]));

    let meter = Meter::start();
    let result = cluster.keyspace.put_many(values, Consistency::Quorum).await;
    result.err().ok_or("the batch was accepted")?;
    Ok(meter.stop())
}

pub(crate) async fn fill_keyspaces(trial: &Trial) -> Outcome {
    let cluster = Cluster::start(&[]).await?;
    let keys = trial.keys(100);

    let meter = Meter::start();
    for name in trial.keys(trial.size) {
        fill(&cluster.stores[0].keyspace(&name)?, &keys, Consistency::All).await?;
    }
    Ok(meter.stop())
}

pub(crate) async fn purge(trial: &Trial) -> Outcome {
    let keys = trial.keys(trial.size);
    let soon = Duration::from_millis(100);
    let eager = |storage| {
        extension(storage, 3).purge_after(soon).purge_interval(soon).exchange_interval(soon)
    };
    let cluster = Cluster::start_with(&keys, eager).await?;

    let meter = Meter::start();
    clear(&cluster.keyspace, &keys, Consistency::All).await?;
    until(|| cluster.stores.iter().all(|store| store.stats().tombstones == 0)).await;
    Ok(meter.stop())
}

pub(crate) async fn open_watches(trial: &Trial) -> Outcome {
    let cluster = Cluster::start(&[]).await?;
    let keys = trial.keys(trial.size);

    let meter = Meter::start();
    drop(Vec::from_iter(keys.iter().map(|key| cluster.keyspace.watch(key))));
    Ok(meter.stop())
}

pub(crate) async fn notify_watches(trial: &Trial) -> Outcome {
    let cluster = Cluster::start(&[]).await?;
    let keys = trial.keys(trial.size);
    let mut watches = Vec::from_iter(keys.iter().map(|key| cluster.keyspace.watch(key)));

    let meter = Meter::start();
    each(&keys, |key| cluster.keyspace.put(key, VALUE, Consistency::Quorum)).await?;
    for watch in &mut watches {
        watch.next().await?;
    }
    Ok(meter.stop())
}

pub(crate) async fn catch_up(trial: &Trial) -> Outcome {
    let cluster = Cluster::start(&trial.keys(trial.size)).await?;

    let meter = Meter::start();
    for _ in 0..100 {
        cluster.stores[1].catch_up().await?;
    }
    Ok(meter.stop())
}

pub(crate) async fn catch_up_keyspaces(trial: &Trial) -> Outcome {
    let keys = trial.keys(100);
    let cluster = Cluster::start(&[]).await?;
    for number in 0..trial.size {
        fill(&cluster.stores[0].keyspace(&number.to_string())?, &keys, Consistency::All).await?;
    }

    let meter = Meter::start();
    for _ in 0..100 {
        cluster.stores[1].catch_up().await?;
    }
    Ok(meter.stop())
}

#[chinwag::message]
struct Basket {
    items: Vec<String>,
}

pub(crate) async fn views(trial: &Trial) -> Outcome {
    let basket = View::of(&Basket { items: trial.keys(trial.size) })?;
    let keys = trial.keys(100);
    let Cluster { keyspace, .. } = &Cluster::start(&[]).await?;

    let meter = Meter::start();
    for key in &keys {
        keyspace.put(key, &basket, Consistency::Quorum).await?;
        let found = keyspace.get_view::<Basket>(key, Consistency::Quorum).await?;
        assert_eq!(found.map(|basket| basket.items.len()), Some(trial.size));
    }
    Ok(meter.stop())
}

pub(crate) async fn rejoin(trial: &Trial) -> Outcome {
    let keys = trial.keys(2 * trial.size);
    let (known, missed) = keys.split_at(trial.size);
    let cluster = Cluster::start(known).await?;
    cluster.nodes[2].leave().await?;
    fill(&cluster.keyspace, missed, Consistency::Quorum).await?;
    cluster.add_replica(3, cluster.storages[2].clone(), keys.len()).await
}

pub(crate) async fn join(trial: &Trial) -> Outcome {
    let cluster = Cluster::start(&trial.keys(trial.size)).await?;
    cluster.add_replica(4, MemoryStorage::new(), trial.size).await
}

pub(crate) async fn retire(trial: &Trial) -> Outcome {
    let cluster = Cluster::start_with(&[], |storage| extension(storage, 2)).await?;
    fill(&cluster.keyspace, &trial.keys(trial.size), Consistency::All).await?;

    let meter = Meter::start();
    cluster.stores[2].retire().await?;
    Ok(meter.stop())
}
