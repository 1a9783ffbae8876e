//! Storages that a user may write: one with a single connection, and one that confirms late.

use std::sync::Arc;
use std::time::Duration;

use chinwag::Consistency::None as Local;
use chinwag::cluster::WeakNode;
use chinwag::{Bytes, Node};
use chinwag_sim::{World, check, millis, secs};
use chinwag_store::limits::BATCH_MAX;
use chinwag_store::{Keyspace, MemoryStorage};
use chinwag_tests::hooked::{Call, Hooked, Hooks};
use futures_lite::future::{or, zip};
use tokio::sync::{Mutex, OwnedMutexGuard};

use crate::cluster::Stores;
use crate::whole_pages::WholePages;

/// The number of keys in a [`filled`] keyspace.
const KEYS: usize = 2 * BATCH_MAX;

/// Hooks that run one call at a time, and one query for each key that is read.
struct Connection {
    node: WeakNode,
    in_use: Arc<Mutex<()>>,
}

impl Hooks for Connection {
    type Error = !;
    type State = OwnedMutexGuard<()>;

    async fn before(&self, call: Call<'_>) -> Result<Self::State, !> {
        let guard = self.in_use.clone().lock_owned().await;
        let queries = if let Call::Get(keys) = call { keys.len() } else { 1 };

        let sleep = self.node.upgrade().map(|node| node.sleep(millis(6 * queries as u64)));
        if let Some(sleep) = sleep {
            sleep.await;
        }
        Ok(guard)
    }
}

/// Starts `count` replicas with a [`Connection`], which read as many keys as they are asked for.
/// Returns a keyspace of the first, full of keys.
async fn filled(world: &World, count: usize) -> (Stores, Keyspace) {
    let open = |node: &Node| {
        let hooks = Connection { node: node.downgrade(), in_use: Arc::default() };
        WholePages(Hooked { below: MemoryStorage::new(), hooks })
    };
    let stores = Stores::start(world, count, open, |extension| extension).await;
    let keyspace = stores.at(0).expect("started").keyspace("k").expect("a name");

    for batch in Vec::from_iter(0..KEYS as u64).chunks(BATCH_MAX) {
        keyspace.put_many(batch.iter().map(|key| (*key, "x")), Local).await.expect("local");
    }
    (stores, keyspace)
}

/// Returns the longest time that a write has taken while `work` ran.
async fn slowest_write(world: &World, keyspace: &Keyspace, work: impl Future) -> Duration {
    let mut slowest = Duration::ZERO;
    let write = async {
        loop {
            let began = world.now();
            keyspace.put(0, "y", Local).await.expect("the storage is only busy");
            slowest = slowest.max(world.now().saturating_sub(began));
            world.run_for(millis(200)).await;
        }
    };
    or(async { drop(work.await) }, write).await;
    slowest
}

#[test]
fn a_watcher_leaves_a_slow_connection_to_writes() {
    check(0..1, |world| async move {
        let (_stores, keyspace) = filled(&world, 1).await;

        let load = async { assert_eq!(keyspace.watch("").load().await.expect("read").len(), KEYS) };
        let slowest = slowest_write(&world, &keyspace, load).await;
        assert!(slowest < secs(1), "{slowest:?}");
    });
}

#[test]
fn a_scan_leaves_a_slow_connection_to_writes() {
    check(0..1, |world| async move {
        let (_stores, keyspace) = filled(&world, 1).await;

        let scan = async {
            assert_eq!(keyspace.scan(.., 500).await.expect("read").items.len(), 500);
            world.run_for(secs(1)).await;
        };
        let slowest = slowest_write(&world, &keyspace, scan).await;
        assert!(slowest < secs(1), "{slowest:?}");
    });
}

#[test]
fn a_first_copy_leaves_a_slow_connection_to_writes() {
    check(0..1, |world| async move {
        let (stores, keyspace) = filled(&world, 2).await;

        let copy = async {
            world.now_goes_wrong().lasting(secs(1)).crash(1);
            let store = stores.next(&world, 1).await;
            world.run_for(secs(40)).await;
            assert_eq!(store.keyspace("k").expect("a name").len().await.expect("copied"), KEYS);
        };
        let slowest = slowest_write(&world, &keyspace, copy).await;
        assert!(slowest < secs(1), "{slowest:?}");
    });
}

/// Hooks with which the merge of a value takes effect, but does not return while this is locked.
#[derive(Clone, Default)]
struct LatePuts(Arc<Mutex<()>>);

impl Hooks for LatePuts {
    type Error = !;
    /// Whether the call merges a value.
    type State = bool;

    async fn before(&self, call: Call<'_>) -> Result<bool, !> {
        let Call::Merge(documents) = call else { return Ok(false) };
        Ok(documents.iter().any(|(_, document)| !document.is_tombstone()))
    }

    async fn after(&self, is_put: bool) -> Result<(), !> {
        if is_put {
            drop(self.0.lock().await);
        }
        Ok(())
    }
}

/// The index never has the value that the watcher has read: one tombstone replaces another.
#[test]
fn a_watcher_learns_of_a_delete_that_overtakes_a_put() {
    check(0..1, |world| async move {
        let puts = LatePuts::default();
        let hooks = puts.clone();
        let open = move |_: &_| Hooked { below: MemoryStorage::new(), hooks: hooks.clone() };
        let stores = Stores::start(&world, 1, open, |extension| extension).await;
        let keyspace = stores.at(0).expect("started").keyspace("k").expect("a name");

        keyspace.put(1, "old", Local).await.expect("local");
        let mut watcher = keyspace.watch("");
        keyspace.delete(1, Local).await.expect("local");

        let held = puts.0.lock().await;
        let overtake = async {
            world.run_for(millis(100)).await;
            assert_eq!(watcher.next().await.expect("read").value, Some(Bytes::from("new")));
            keyspace.delete_many([1], Local).await.expect("local");
            drop(held);
        };
        zip(keyspace.put_many([(1, "new")], Local), overtake).await.0.expect("local");

        let silence = async {
            world.run_for(secs(10)).await;
            panic!("the watcher keeps a deleted value");
        };
        assert_eq!(or(watcher.next(), silence).await.expect("read").value, None);
    });
}
