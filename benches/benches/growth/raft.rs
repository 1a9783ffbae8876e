//! Raft, with a map as its state. Groups run in the simulator, and backups use real files.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};

use chinwag::{Node, Status};
use chinwag_openraft::{RedbLog, Replicated, Settings, StateMachine, Watcher};
use chinwag_sim::{World, secs};
use futures_util::future::try_join_all;

use crate::trial::{Meter, Outcome, PATIENCE, Trial, each, start_node};

const VOTERS: [u64; 3] = [1, 2, 3];

/// The number of entries between two snapshots, in the cases that need snapshots.
const SNAPSHOT_EVERY: u64 = 20;

/// The number of snapshots that all replicas of this process have taken.
static SNAPSHOTS: AtomicUsize = AtomicUsize::new(0);

#[derive(Default)]
struct Map(BTreeMap<u64, String>);

impl StateMachine for Map {
    const NAME: &'static str = "map";
    /// The keys to insert.
    type Command = Vec<u64>;
    type Output = ();
    type Query = ();
    /// The number of keys.
    type Answer = usize;
    type Snapshot = BTreeMap<u64, String>;

    fn apply(&mut self, keys: Vec<u64>) {
        self.0.extend(keys.into_iter().map(|key| (key, "v".repeat(100))));
    }

    fn query(&self, (): ()) -> usize {
        self.0.len()
    }

    fn snapshot(&self) -> Self::Snapshot {
        SNAPSHOTS.fetch_add(1, Ordering::Relaxed);
        self.0.clone()
    }

    fn restore(&mut self, map: Self::Snapshot) {
        self.0 = map;
    }
}

async fn start_nodes(world: &World, count: usize) -> Vec<Node> {
    world.cluster(count, |_| Ok::<_, !>(())).await
}

async fn start_replica(node: &Node, settings: Settings) -> Outcome<Replicated<Map>> {
    Ok(Replicated::start_with(node, VOTERS, RedbLog::in_memory(), Map::default(), settings).await?)
}

/// Starts a group on the first three `nodes`, and returns a handle once the group has a leader.
async fn start_group(nodes: &[Node], settings: Settings) -> Outcome<Replicated<Map>> {
    let starts = nodes[..VOTERS.len()].iter().map(|node| start_replica(node, settings));
    let map = try_join_all(starts).await?.swap_remove(0);
    map.write(Vec::new()).await?;
    Ok(map)
}

/// Inserts N keys in ten commands, so that each size has the same number of entries.
async fn fill(trial: &Trial, map: &Replicated<Map>) -> Outcome<()> {
    for keys in trial.numbers(trial.size).chunks(trial.size.div_ceil(10)) {
        map.write(keys.to_vec()).await?;
    }
    Ok(())
}

/// Writes enough empty commands for one snapshot on each replica, and lets them save it.
async fn cause_snapshot(world: &World, map: &Replicated<Map>) -> Outcome<()> {
    let before = SNAPSHOTS.load(Ordering::Relaxed);
    each(0..SNAPSHOT_EVERY, |_| map.write(Vec::new())).await?;
    world.run_for(secs(1)).await;
    assert_eq!(SNAPSHOTS.load(Ordering::Relaxed) - before, VOTERS.len());
    Ok(())
}

pub(crate) async fn write(trial: &Trial, world: &World) -> Outcome {
    let map = start_group(&start_nodes(world, 3).await, Settings::default()).await?;
    let keys = trial.numbers(trial.size);

    let meter = Meter::start();
    each(&keys, |&key| map.write(vec![key])).await?;
    each(&keys, |_| map.read(())).await?;
    Ok(meter.stop())
}

pub(crate) async fn read_at_once(trial: &Trial, world: &World) -> Outcome {
    let nodes = start_nodes(world, 3).await;
    let map = start_group(&nodes, Settings::default()).await?;

    let meter = Meter::start();
    let reads = (0..trial.size).map(|_| {
        let map = map.clone();
        nodes[0].runtime().spawn(async move { map.read(()).await })
    });
    for len in try_join_all(reads).await? {
        assert_eq!(len?, 0);
    }
    Ok(meter.stop())
}

/// The method by which a watcher waits.
#[derive(Clone, Copy)]
enum Wait {
    Next,
    NextFresh,
}

impl Wait {
    async fn on(self, watcher: &mut Watcher<Map>) -> Result<usize, Status> {
        match self {
            Self::Next => watcher.next(()).await,
            Self::NextFresh => watcher.next_fresh(()).await,
        }
    }
}

pub(crate) async fn watch(trial: &Trial, world: &World) -> Outcome {
    watch_writes(trial, world, Wait::Next).await
}

pub(crate) async fn watch_fresh(trial: &Trial, world: &World) -> Outcome {
    watch_writes(trial, world, Wait::NextFresh).await
}

async fn watch_writes(trial: &Trial, world: &World, wait: Wait) -> Outcome {
    let nodes = start_nodes(world, 3).await;
    let map = start_group(&nodes, Settings::default()).await?;
    let keys = trial.numbers(10);

    let meter = Meter::start();
    let watchers = Vec::from_iter((0..trial.size).map(|_| {
        let mut watcher = map.watch();
        let len = keys.len();
        nodes[0].runtime().spawn(async move {
            while wait.on(&mut watcher).await? < len {}
            Outcome::Ok(())
        })
    }));
    for key in keys {
        map.write(vec![key]).await?;
    }
    for watcher in watchers {
        watcher.await??;
    }
    Ok(meter.stop())
}

pub(crate) async fn snapshot(trial: &Trial, world: &World) -> Outcome {
    let settings = Settings::default().snapshot_every(SNAPSHOT_EVERY);
    let map = start_group(&start_nodes(world, 3).await, settings).await?;
    fill(trial, &map).await?;

    let meter = Meter::start();
    cause_snapshot(world, &map).await?;
    Ok(meter.stop())
}

pub(crate) async fn join(trial: &Trial, world: &World) -> Outcome {
    let nodes = start_nodes(world, 4).await;
    let map = start_group(&nodes, Settings::default().snapshot_every(SNAPSHOT_EVERY)).await?;
    fill(trial, &map).await?;
    // The leader drops its first entries, so that it must send a snapshot.
    cause_snapshot(world, &map).await?;

    let meter = Meter::start();
    let newcomer = start_replica(&nodes[3], Settings::default().may_found(false)).await?;
    map.set_voters([1, 2, 3, 4]).await?;
    newcomer.catch_up().await?;
    assert_eq!(newcomer.read_stale(()).await?, trial.size);
    Ok(meter.stop())
}

pub(crate) async fn start_groups(trial: &Trial, world: &World) -> Outcome {
    let nodes = start_nodes(world, 3).await;
    let shards = (0..).take(trial.size).map(|shard| Settings::default().shard(shard));

    let meter = Meter::start();
    let _groups = try_join_all(shards.map(|settings| start_group(&nodes, settings))).await?;
    world.run_for(secs(2)).await;
    Ok(meter.stop())
}

pub(crate) async fn leave(trial: &Trial, world: &World) -> Outcome {
    let nodes = start_nodes(world, 3).await;
    let shards = (0..).take(trial.size).map(|shard| Settings::default().shard(shard));
    let _groups = try_join_all(shards.map(|settings| start_group(&nodes, settings))).await?;
    world.run_for(secs(2)).await;

    let meter = Meter::start();
    nodes[0].leave().await?;
    Ok(meter.stop())
}

async fn start_alone(node: &Node, path: &Path) -> Outcome<Replicated<Map>> {
    let map = Replicated::start(node, [1], RedbLog::open(path).await?, Map::default()).await?;
    Ok(map.timeout(PATIENCE))
}

pub(crate) async fn restart(trial: &Trial) -> Outcome {
    let folder = tempfile::tempdir()?;
    let path = folder.path().join("log");
    let node = start_node(1, None).await?;
    let map = start_alone(&node, &path).await?;
    fill(trial, &map).await?;

    let meter = Meter::start();
    map.stop().await;
    assert_eq!(start_alone(&node, &path).await?.read(()).await?, trial.size);
    Ok(meter.stop())
}

pub(crate) async fn back_up(trial: &Trial) -> Outcome {
    write_backup(trial, tempfile::tempdir()?.path()).await
}

/// Measures a backup of N keys, which it leaves in `folder`.
async fn write_backup(trial: &Trial, folder: &Path) -> Outcome {
    let node = start_node(1, None).await?;
    let map = start_alone(&node, &folder.join("log")).await?;
    fill(trial, &map).await?;

    let meter = Meter::start();
    map.backup(folder.join("backup")).await?;
    let cost = meter.stop();

    node.shutdown().await;
    Ok(cost)
}

pub(crate) async fn recover(trial: &Trial) -> Outcome {
    let folder = tempfile::tempdir()?;
    write_backup(trial, folder.path()).await?;
    let node = start_node(1, None).await?;
    let path = folder.path().join("recovered");

    let meter = Meter::start();
    Replicated::recover(folder.path().join("backup"), &path, 1, Map::default()).await?;
    assert_eq!(start_alone(&node, &path).await?.read(()).await?, trial.size);
    Ok(meter.stop())
}
