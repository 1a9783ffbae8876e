//! One replica with a file. The storage's own threads are measured too.

use std::ops::Bound;

use chinwag_core::time::WallTime;
use chinwag_store::limits::BATCH_MAX;
use chinwag_store::{Consistency, Key, Keyspace, Page, ReadError, RedbStorage, Store};
use chinwag_tokio::Node;
use tempfile::TempDir;

use super::{KEYSPACE, VALUE, clear, extension, fill};
use crate::trial::{Meter, Outcome, Trial, each, start_node};

const LEVEL: Consistency = Consistency::Quorum;

struct Replica {
    node: Node,
    store: Store,
    keyspace: Keyspace,
    folder: TempDir,
}

impl Replica {
    async fn start(keys: &[String]) -> Outcome<Self> {
        let replica = Self::open(tempfile::tempdir()?).await?;
        fill(&replica.keyspace, keys, LEVEL).await?;
        Ok(replica)
    }

    async fn open(folder: TempDir) -> Outcome<Self> {
        let node = start_node(1, None).await?;
        let storage = RedbStorage::open(folder.path().join("store")).await?;
        let store = node.add_extension(extension(storage, 1)).await?;
        store.ready().await?;
        Ok(Self { node, keyspace: store.keyspace(KEYSPACE)?, store, folder })
    }

    async fn close(self) -> TempDir {
        self.store.close().await;
        self.node.shutdown().await;
        self.folder
    }

    /// Starts a replica whose `keys` are in its file, and no longer in its journal or its caches.
    async fn restarted(keys: &[String]) -> Outcome<Self> {
        Self::open(Self::start(keys).await?.close().await).await
    }
}

/// The measure ends with a restart, so that it includes the move from the journal to the file.
pub(crate) async fn put(trial: &Trial) -> Outcome {
    let keys = trial.keys(trial.size);
    let replica = Replica::restarted(&keys).await?;

    let meter = Meter::start();
    each(&keys, |key| replica.keyspace.put(key, VALUE, LEVEL)).await?;
    let _replica = Replica::open(replica.close().await).await?;
    Ok(meter.stop())
}

pub(crate) async fn get(trial: &Trial) -> Outcome {
    let keys = trial.keys(trial.size);
    let replica = Replica::restarted(&keys).await?;

    let meter = Meter::start();
    each(&keys, |key| replica.keyspace.get(key, LEVEL)).await?;
    Ok(meter.stop())
}

pub(crate) async fn keys(trial: &Trial) -> Outcome {
    let replica = Replica::restarted(&trial.keys(trial.size)).await?;

    let meter = Meter::start();
    let count = count(async |range| replica.keyspace.keys(range, BATCH_MAX).await).await?;
    assert_eq!(count, replica.keyspace.len().await?);
    Ok(meter.stop())
}

pub(crate) async fn scan(trial: &Trial) -> Outcome {
    let replica = Replica::restarted(&trial.keys(trial.size)).await?;

    let meter = Meter::start();
    let count = count(async |range| replica.keyspace.scan(range, BATCH_MAX).await).await?;
    assert_eq!(count, trial.size);
    Ok(meter.stop())
}

pub(crate) async fn outbox(trial: &Trial) -> Outcome {
    let mut keys = trial.keys(trial.size + 10);
    keys.sort();
    let replica = Replica::start(&keys).await?;
    clear(&replica.keyspace, &keys[..trial.size], LEVEL).await?;

    let meter = Meter::start();
    for _ in 0..100 {
        assert_eq!(count(async |range| replica.keyspace.scan(range, 100).await).await?, 10);
    }
    Ok(meter.stop())
}

/// Reads all pages of a listing, and returns the number of their items.
async fn count<T>(
    list: impl AsyncFn((Bound<Key>, Bound<Key>)) -> Result<Page<T>, ReadError>,
) -> Outcome<usize> {
    let mut start = Bound::Unbounded;
    let mut count = 0;
    loop {
        let page = list((start, Bound::Unbounded)).await?;
        count += page.items.len();
        let Some(next) = page.next else { return Ok(count) };
        start = Bound::Excluded(next);
    }
}

pub(crate) async fn load(trial: &Trial) -> Outcome {
    let replica = Replica::restarted(&trial.keys(trial.size)).await?;

    let meter = Meter::start();
    assert_eq!(replica.keyspace.watch("").load().await?.len(), trial.size);
    Ok(meter.stop())
}

pub(crate) async fn export(trial: &Trial) -> Outcome {
    let replica = Replica::restarted(&trial.keys(trial.size)).await?;

    let meter = Meter::start();
    replica.store.export(futures_lite::io::sink()).await?;
    Ok(meter.stop())
}

pub(crate) async fn import(trial: &Trial) -> Outcome {
    let mut backup = Vec::new();
    let source = Replica::start(&trial.keys(trial.size)).await?;
    source.store.export(&mut backup).await?;
    source.close().await;
    let replica = Replica::start(&[]).await?;

    let meter = Meter::start();
    assert_eq!(replica.store.import(&backup[..], LEVEL).await?.documents, trial.size as u64);
    Ok(meter.stop())
}

pub(crate) async fn start(trial: &Trial) -> Outcome {
    let folder = Replica::restarted(&trial.keys(trial.size)).await?.close().await;

    let meter = Meter::start();
    let _replica = Replica::open(folder).await?;
    Ok(meter.stop())
}

/// The clock of the repair is a year behind, so that every key gets a new timestamp.
pub(crate) async fn repair(trial: &Trial) -> Outcome {
    const YEAR_NANOS: u64 = 365 * 24 * 3_600 * 1_000_000_000;
    let replica = Replica::start(&trial.keys(trial.size)).await?;
    let wall = WallTime::from_nanos(replica.node.now().wall.as_nanos() - YEAR_NANOS);
    let folder = replica.close().await;
    let storage = RedbStorage::open(folder.path().join("store")).await?;

    let meter = Meter::start();
    assert_eq!(chinwag_store::repair(&storage, wall).await?.restamped, trial.size);
    Ok(meter.stop())
}
