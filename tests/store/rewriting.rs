//! Writers that abandon a write, and then write its key again (PROTOCOL.md §6.2.6).

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chinwag::protocol::rng::Rng;
use chinwag::{Bytes, Consistency, NodeRuntime};
use chinwag_sim::{World, check, millis, secs};
use chinwag_store::{
    Document, Keyspace, MemoryStorage, Store, StoreExtension, Version, WriteError, Written,
};
use chinwag_tests::hooked::Hooked;
use chinwag_tests::reports::nothing;
use chinwag_tests::seeds;
use tokio::sync::RwLock;

use crate::cluster::quick;
use crate::uneven::Uneven;

/// The keyspace of the writers. No other user writes to it.
pub(crate) const KEYSPACE: &str = "rewritten";

/// The number of keys that a writer uses in turn. It checks a key when its turn comes again.
const KEYS: u64 = 4;

/// The writers of a run, and their findings.
#[derive(Default)]
pub(crate) struct Rewrites {
    is_over: AtomicBool,
    abandoned: AtomicU64,
    failed_as_hung: AtomicU64,
    checked: AtomicU64,
    violations: Mutex<Vec<String>>,
}

impl Rewrites {
    /// Starts a writer on the node of `runtime`. It waits for `pause` between its keys.
    pub(crate) fn spawn(self: &Arc<Self>, runtime: &NodeRuntime, store: &Store, pause: Duration) {
        let mut rng = runtime.rng();
        let writer = Writer {
            findings: self.clone(),
            runtime: runtime.clone(),
            keyspace: store.keyspace(KEYSPACE).expect("a name"),
            name: rng.next_u64(),
            rng,
            acknowledged: BTreeMap::new(),
        };
        runtime.spawn(writer.run(pause));
    }

    /// Lets each writer end after its current key.
    pub(crate) fn stop(&self) {
        self.is_over.store(true, Relaxed);
    }

    /// Returns the number of acknowledged writes that were checked.
    pub(crate) fn checked(&self) -> u64 {
        self.checked.load(Relaxed)
    }

    /// Panics if an earlier write has replaced an acknowledged one.
    pub(crate) fn assert_none_undone(&self) {
        let violations = self.violations.lock().expect("whole").clone();
        assert!(violations.is_empty(), "an acknowledged write is undone: {violations:?}");
    }
}

#[derive(Clone, Copy, Debug)]
enum Operation {
    Put { len: usize },
    Delete,
    PutMany { len: usize },
    DeleteMany,
}

/// A task that is the only writer of its keys.
struct Writer {
    findings: Arc<Rewrites>,
    runtime: NodeRuntime,
    keyspace: Keyspace,
    /// The random prefix of the keys.
    name: u64,
    rng: Rng,
    /// The version of each key whose latest write has succeeded.
    acknowledged: BTreeMap<String, Version>,
}

impl Writer {
    async fn run(mut self, pause: Duration) {
        for turn in 0.. {
            let key = format!("{:x}-{}", self.name, turn % KEYS);
            self.check(&key).await;
            if self.findings.is_over.load(Relaxed) {
                return;
            }
            self.abandon_write(&key).await;

            let operation = self.draw_operation();
            match self.write(&key, operation, Consistency::Quorum).await {
                Ok(written) => _ = self.acknowledged.insert(key, written.version),
                Err(WriteError::Closed) => return,
                Err(_) => {}
            }
            self.runtime.sleep(pause).await;
        }
    }

    /// Begins a write. Usually drops it within 20 ms, and otherwise awaits even its failure.
    async fn abandon_write(&mut self, key: &str) {
        let operation = self.draw_operation();
        let level = [Consistency::None, Consistency::Quorum][self.rng.index(2)];
        let patience = match self.rng.below(4) {
            0 => secs(600),
            _ => Duration::from_micros(self.rng.below_u64(20_001)),
        };

        match self.runtime.timeout(patience, self.write(key, operation, level)).await {
            Err(_) => _ = self.findings.abandoned.fetch_add(1, Relaxed),
            Ok(Err(WriteError::Storage(_))) => {
                self.findings.failed_as_hung.fetch_add(1, Relaxed);
            }
            Ok(_) => {}
        }
    }

    fn draw_operation(&mut self) -> Operation {
        let len = [8, 20_000][self.rng.index(2)];
        match self.rng.below(8) {
            0 => Operation::Delete,
            1 => Operation::DeleteMany,
            2 => Operation::PutMany { len },
            _ => Operation::Put { len },
        }
    }

    /// Writes `key`. It is the last key of a batch, so the result has its version.
    async fn write(
        &self,
        key: &str,
        operation: Operation,
        level: Consistency,
    ) -> Result<Written, WriteError> {
        let value = |len| Bytes::from(vec![7; len]);
        let batch = [format!("{:x}-other", self.name), key.to_owned()];
        match operation {
            Operation::Put { len } => self.keyspace.put(key, value(len), level).await,
            Operation::Delete => self.keyspace.delete(key, level).await,
            Operation::PutMany { len } => {
                self.keyspace.put_many(batch.map(|key| (key, value(len))), level).await
            }
            Operation::DeleteMany => self.keyspace.delete_many(batch, level).await,
        }
    }

    /// Checks that the replica holds nothing newer than the acknowledged write of `key`.
    async fn check(&mut self, key: &str) {
        let Some(acknowledged) = self.acknowledged.remove(key) else { return };
        let Ok(found) = self.keyspace.documents([key], Consistency::None).await else { return };
        self.findings.checked.fetch_add(1, Relaxed);

        if let [Some(Document { version, .. })] = found[..]
            && version > acknowledged
        {
            let violation = format!("{key} has {version} after {acknowledged}");
            self.findings.violations.lock().expect("whole").push(violation);
        }
    }
}

/// Runs writers for 12 s on the first of three replicas, whose disks are slow and which purge
/// often. With `hangs`, there are several writers, and the disks twice hang beyond the timeout.
async fn rewrite_on_slow_disks(world: &World, hangs: bool) -> Arc<Rewrites> {
    let nodes = world.cluster(3, nothing).await;
    let write_time_max = millis(u64::from(20 + world.choose(60)));
    let hang = Arc::new(RwLock::new(()));
    let mut stores = Vec::new();
    for node in &nodes {
        let hooks = Uneven { runtime: node.runtime(), write_time_max, hang: hang.clone() };
        let storage = Hooked { below: MemoryStorage::new(), hooks };
        let extension = quick(StoreExtension::new(storage)).replicas_at_least(3);
        let extension = extension.purge_interval(millis(20)).purge_after(millis(100));
        stores.push(node.add_extension(extension).await.expect("it opens"));
    }
    let store = &stores[0];
    store.ready().await.expect("all three run");

    let findings = Arc::new(Rewrites::default());
    for _ in 0..if hangs { 2 + world.choose(3) } else { 1 } {
        findings.spawn(&nodes[0].runtime(), store, millis(10));
    }
    let deleted = stores[1].keyspace("deleted").expect("a name");
    nodes[1].spawn(async move {
        for key in 0..u64::MAX {
            _ = deleted.delete(key, Consistency::One).await;
            NodeRuntime::current().sleep(millis(50)).await;
        }
    });

    for _ in 0..2 {
        world.run_for(secs(4)).await;
        let _hung = if hangs { Some(hang.write().await) } else { None };
        world.run_for(millis(1_500)).await;
    }
    world.run_for(secs(1)).await;

    findings.assert_none_undone();
    assert!(store.stats().purged > 0, "no purge has run");
    assert!(findings.abandoned.load(Relaxed) > 10 && findings.checked() > 10);
    findings
}

#[test]
#[ignore = "slow"]
fn an_abandoned_write_replaces_no_later_one() {
    check(seeds!(quick: 4, whole: 40), |world| async move {
        rewrite_on_slow_disks(&world, false).await;
    });
}

/// The small writes of several writers run in groups.
#[test]
#[ignore = "slow"]
fn a_write_that_fails_as_hung_replaces_no_later_one() {
    let failed = &AtomicU64::new(0);
    check(seeds!(quick: 2, whole: 40), |world| async move {
        let findings = rewrite_on_slow_disks(&world, true).await;
        failed.fetch_add(findings.failed_as_hung.load(Relaxed), Relaxed);
    });
    assert!(failed.load(Relaxed) > 0, "no write has failed as hung");
}
