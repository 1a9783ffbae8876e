//! The rate of `Kept::commit`, beside that of the puts of the store which has its checkpoints.

#![expect(clippy::disallowed_methods, clippy::disallowed_types, reason = "it measures real time")]

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use chinwag_benches::table::{Better, Role, Table};
use chinwag_leases::{BoxError, Kept, Leases};
use chinwag_store::{Consistency, MemoryStorage, RedbStorage, Store, StoreExtension};
use chinwag_tokio::Node;
use tokio::task::JoinSet;
use tokio::time::sleep;

const WRITERS: u64 = 64;
const SLOT_COUNTS: [u32; 3] = [8, 64, 1_024];
const PATIENCE: Duration = Duration::from_mins(1);
const PUTS: &str = "puts at Quorum";
const COMMITS: &str = "commits";

/// The value of a put. A slot's state is about as long.
const VALUE: [u8; 64] = [7; 64];

const ABOUT: &str = "Three replicas on loopback, in one process. The first node holds all slots, \
    and has 64 writers, which go through the keys in turn. They put values of 64 bytes, or commit \
    changes to slots of about that size. Puts and commits take turns on one cluster. With 8 slots, \
    many commits share a save. With 1,024, none do.";

/// A slot's number of commits, and some bytes.
type State = (u64, String);

/// Measures `rounds` turns of `time` for each cell, and returns their table.
pub(crate) fn run(rounds: usize, time: Duration) -> Result<Table, BoxError> {
    let title = "Commits beside the store's own puts";
    let table = Table::new("leases-commits", title, "writes a second", Better::Higher);
    let mut table = table.about(ABOUT).base(PUTS);

    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let folder = tempfile::tempdir()?;
    for (place, folder) in [("in memory", None), ("on disk", Some(folder.path()))] {
        runtime.block_on(async {
            let cluster = Cluster::start(folder).await?;
            for count in SLOT_COUNTS {
                let [puts, commits] = cluster.measure(count, rounds, time).await?;
                let group = format!("{count} slots, {place}");
                table.add(Role::Floor, PUTS, &group, puts);
                table.add(Role::Main, COMMITS, &group, commits);
            }

            for node in cluster.nodes {
                node.shutdown().await;
            }
            Ok::<_, BoxError>(())
        })?;
    }
    Ok(table)
}

/// Three nodes, with the extensions of the first.
struct Cluster {
    nodes: Vec<Node>,
    store: Store,
    leases: Leases,
}

impl Cluster {
    /// Starts the nodes. Their replicas are files in `folder`, if there is one.
    async fn start(folder: Option<&Path>) -> Result<Self, BoxError> {
        let mut nodes = Vec::<Node>::new();
        let mut extensions = Vec::new();
        for id in 1..=3_u64 {
            let seeds = nodes.iter().map(|node| node.local_addr().to_string());
            let node = Node::builder(id, "127.0.0.1:0".parse()?).seeds(seeds).start().await?;
            let replica = match folder {
                Some(folder) => {
                    StoreExtension::new(RedbStorage::open(folder.join(id.to_string())).await?)
                }
                None => StoreExtension::new(MemoryStorage::new()),
            };

            let store = node.add_extension(replica.replicas_at_least(3)).await?;
            let leases = node.add_extension(Leases::voters([1, 2, 3])).await?;
            extensions.push((store, leases));
            nodes.push(node);
        }

        for node in &nodes {
            node.ready(PATIENCE).await?;
        }
        let (store, leases) = extensions.swap_remove(0);
        Ok(Self { nodes, store, leases })
    }

    /// Returns the rates of puts and of commits to `count` slots, one of each per round.
    async fn measure(
        &self,
        count: u32,
        rounds: usize,
        time: Duration,
    ) -> Result<[Vec<f64>; 2], BoxError> {
        let name = format!("{count} slots");
        let keyspace = self.store.keyspace(&format!("puts-{count}"))?;
        let load = async |_| Ok((0, "x".repeat(VALUE.len() - 8)));
        let slots = self.leases.spread(&name, count)?;
        let kept: Kept<State> = slots.keep_with_checkpoints(self.store.clone(), PATIENCE, load)?;
        let keys = Arc::new(served_keys(&kept).await?);

        let committer = kept.clone();
        let put = move |index: u64| {
            let keyspace = keyspace.clone();
            let key = index % u64::from(count.max(64));
            async move {
                keyspace.put(key, VALUE.to_vec(), Consistency::Quorum).await?;
                Ok(())
            }
        };
        let commit = move |index: u64| {
            let kept = committer.clone();
            let key = keys[usize::try_from(index % u64::from(count)).expect("below the count")];
            async move { Ok(kept.commit(key, |state| state.0 += 1).await?) }
        };

        let mut puts = Vec::new();
        let mut commits = Vec::new();
        let mut committed = 0;
        for _ in 0..rounds {
            puts.push(write_for(time, put.clone()).await?.1);
            let (done, rate) = write_for(time, commit.clone()).await?;
            commits.push(rate);
            committed += done;
        }

        let mut counted = 0;
        kept.for_each(|_, state| counted += state.0);
        if counted != committed {
            return Err(format!("the slots have {counted} of {committed} commits").into());
        }
        Ok([puts, commits])
    }
}

/// Returns one key of each slot, once all slots are served.
async fn served_keys(kept: &Kept<State>) -> Result<Vec<[u8; 4]>, BoxError> {
    let slots = kept.slots();
    let key_of = |slot| (0..u32::MAX).map(u32::to_le_bytes).find(|key| slots.slot_of(key) == slot);
    let keys = Vec::from_iter((0..slots.count()).filter_map(key_of));

    let began = Instant::now();
    while !keys.iter().all(|key| kept.read(key, |_| ()).is_ok()) {
        if began.elapsed() > PATIENCE {
            return Err("not all slots are served".into());
        }
        sleep(Duration::from_millis(50)).await;
    }
    Ok(keys)
}

/// Lets all writers call `write` for `time`, each time with the next index. Returns the number of
/// writes, and their rate.
async fn write_for<F: Future<Output = Result<(), BoxError>> + Send>(
    time: Duration,
    write: impl Fn(u64) -> F + Clone + Send + 'static,
) -> Result<(u64, f64), BoxError> {
    let began = Instant::now();
    let next = Arc::new(AtomicU64::new(0));
    let mut writers = JoinSet::new();
    for _ in 0..WRITERS {
        let write = write.clone();
        let next = next.clone();
        writers.spawn(async move {
            while began.elapsed() < time {
                let writing = write(next.fetch_add(1, Ordering::Relaxed));
                writing.await?;
            }
            Ok::<_, BoxError>(())
        });
    }

    for ended in writers.join_all().await {
        ended?;
    }
    let done = next.load(Ordering::Relaxed);
    Ok((done, done as f64 / began.elapsed().as_secs_f64()))
}
