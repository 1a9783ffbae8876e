//! [`Honest`]: real replicas that run beside a [`Liar`], and the checks that they must pass
//! (PROTOCOL.md §6.6).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chinwag::protocol::time::WallTime;
use chinwag::{Bytes, Consistency, Node};

use super::{DELETED_KEYS, KEYS, Liar};
use crate::model::limits::STAMP_SENT_MAX;
use crate::roster::raw::later;
use crate::{Document, Key, Keyspace, MemoryStorage, Store, StoreExtension, Version};

const MOMENT: Duration = Duration::from_millis(50);
const SECOND: Duration = Duration::from_secs(1);
/// The maximum number of attempts to write one key. A write can fail for a while if the lying
/// replica gave the key the latest timestamp that receivers accept.
const TRIES: usize = 30;

/// A test cluster of real replicas beside one lying replica, with a record of the writes that they
/// have acknowledged.
pub struct Honest {
    pub(crate) stores: Vec<Store>,
    /// The node of one honest replica, used to read the time and to sleep.
    node: Node,
    /// The version and value of each key's newest acknowledged write. The value is `None` for a
    /// delete.
    acknowledged: BTreeMap<u64, (Version, Option<Bytes>)>,
}

impl Honest {
    /// Starts a lying replica on `nodes[lying]` and a real store on every other node. Returns once
    /// each store sees all other replicas. `draw(n)` supplies each of the liar's random choices, in
    /// `0..n`.
    ///
    /// # Panics
    /// If the stores do not see all replicas within 30 seconds.
    pub async fn beside_a_liar(
        mut nodes: Vec<Node>,
        lying: usize,
        draw: impl FnMut(u64) -> u64 + Send + 'static,
    ) -> Self {
        let mut stores = Vec::new();
        for node in &nodes {
            let extension = StoreExtension::new(MemoryStorage::new())
                .replicas_at_least(nodes.len())
                .timeout(SECOND)
                .exchange_interval(SECOND)
                .purge_interval(SECOND)
                .purge_after(2 * SECOND);
            stores.push(node.add_extension(extension).await.expect("the node has no store"));
        }
        for store in &stores {
            store.ready().await.expect("the node runs");
        }

        // The liar takes the place of a real replica.
        let replaced = stores.remove(lying);
        let lying = nodes.remove(lying);
        let storage = replaced.shared.replica.standing.summary().storage;
        replaced.close().await;

        let honest = stores.iter().map(|store| store.shared.replica.clone()).collect();
        let liar = Liar::join(&lying, storage, honest, draw);
        let liar = liar.expect("the node has no store");
        let until = lying.now().mono + 30 * SECOND;
        while stores.iter().any(|store| store.replicas().len() != nodes.len()) {
            assert!(lying.now().mono < until, "the replicas do not know each other");
            lying.sleep(MOMENT).await;
        }
        liar.speak(&lying);
        Self { stores, node: nodes.swap_remove(0), acknowledged: BTreeMap::new() }
    }

    fn keyspace(&self, at: usize) -> Keyspace {
        self.stores[at].keyspace("k").expect("a name")
    }

    /// Writes `value` to `key` through the honest replica with index `at`, or deletes the key if
    /// `value` is `None`. Records the write for later checks if it succeeds.
    pub async fn write(&mut self, at: usize, key: u64, value: Option<Bytes>, level: Consistency) {
        let keyspace = self.keyspace(at);
        let written = match value.clone() {
            Some(value) => keyspace.put(key, value, level).await,
            None => keyspace.delete(key, level).await,
        };
        let Ok(written) = written else { return };
        let latest = self.acknowledged.entry(key).or_insert((written.version, value.clone()));
        if latest.0 < written.version {
            *latest = (written.version, value);
        }
    }

    /// Waits until all honest replicas hold the same documents, then checks that no acknowledged
    /// write is lost.
    ///
    /// # Panics
    /// If the replicas still differ after a minute, or have lost an acknowledged write.
    pub async fn become_equal(&self) {
        let until = self.node.now().mono + 60 * SECOND;
        loop {
            let mut held = Vec::new();
            for store in &self.stores {
                held.push(contents(store).await);
            }
            if are_equal(&held, self.node.now().wall) {
                return self.check_kept(&latest(held));
            }
            assert!(self.node.now().mono < until, "the honest replicas differ: {held:#?}");
            self.node.sleep(2 * MOMENT).await;
        }
    }

    /// Asserts that `held` contains each acknowledged write or a newer version. A key from
    /// `DELETED_KEYS` on may be missing, because it may have been deleted and purged.
    fn check_kept(&self, held: &BTreeMap<Key, Document>) {
        for (key, (version, value)) in &self.acknowledged {
            let Some(document) = held.get(&Key::from(*key)) else {
                assert!(*key >= DELETED_KEYS, "{key} is lost: {value:?} of {version}");
                continue;
            };
            let is_older = document.version < *version;
            assert!(!is_older, "{key}: {document:?} after {value:?} of {version}");
            let is_it = document.version == *version;
            assert!(!is_it || document.value == *value, "{key}: {document:?}, not {value:?}");
        }
    }

    /// Checks that the store still accepts writes, by writing each key of `0..KEYS` through each
    /// honest replica at `Quorum`.
    ///
    /// # Panics
    /// If a write still fails after `TRIES` attempts.
    pub async fn take_writes(&self) {
        for at in 0..self.stores.len() {
            for key in 0..KEYS {
                let mut tries = 0;
                while let Err(why) = self.keyspace(at).put(key, "on", Consistency::Quorum).await {
                    tries += 1;
                    assert!(tries < TRIES, "{key} takes no more writes: {why}");
                    self.node.sleep(MOMENT).await;
                }
            }
        }
    }
}

/// Returns the documents and tombstones of the test keyspace in the local storage of `store`.
async fn contents(store: &Store) -> BTreeMap<Key, Document> {
    let replica = &store.shared.replica;
    let entries = replica.disk.scan("k", None, usize::MAX).await.expect("it is in memory");
    let keys: Vec<Key> = entries.into_iter().map(|entry| entry.key).collect();
    let got = replica.disk.get("k", keys.clone()).await.expect("it is in memory");
    keys.into_iter().zip(got).filter_map(|(key, document)| Some((key, document?))).collect()
}

/// Merges the replicas' contents in `held`, and returns the newest document of each key.
fn latest(held: Vec<BTreeMap<Key, Document>>) -> BTreeMap<Key, Document> {
    let mut latest = BTreeMap::<Key, Document>::new();
    for (key, document) in held.into_iter().flatten() {
        if latest.get(&key).is_none_or(|held| held.version < document.version) {
            latest.insert(key, document);
        }
    }
    latest
}

/// Returns whether all replicas' contents in `held` are equal. Ignores a key with a timestamp more
/// than `STAMP_SENT_MAX` ahead of `wall`, because replicas do not forward such a document yet
/// (PROTOCOL.md §6.2.3).
fn are_equal(held: &[BTreeMap<Key, Document>], wall: WallTime) -> bool {
    let latest = later(wall, STAMP_SENT_MAX);
    let waits =
        |key| held.iter().filter_map(|held| held.get(key)).any(|held| held.version.stamp > latest);
    let keys: BTreeSet<&Key> = held.iter().flat_map(BTreeMap::keys).collect();
    let is_same = |key| held.windows(2).all(|pair| pair[0].get(key) == pair[1].get(key));
    keys.into_iter().all(|key| is_same(key) || waits(key))
}
