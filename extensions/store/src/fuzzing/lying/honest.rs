//! [`Honest`]: replicas with users beside a [`Liar`], and what must hold of them
//! (docs/protocol.md §6.6).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chinwag::protocol::time::WallTime;
use chinwag::{Bytes, Consistency, Node};

use super::{DELETED_KEYS, KEYS, Liar};
use crate::model::limits::STAMP_SENT_MAX;
use crate::roster::claims::later;
use crate::{Document, Key, Keyspace, MemoryStorage, Store, StoreExtension, Version};

const MOMENT: Duration = Duration::from_millis(50);
const SECOND: Duration = Duration::from_secs(1);
/// So often a key is tried: the liar may have written it at the end of what clocks allow.
const TRIES: usize = 30;

/// Replicas that follow the protocol, and the writes that they have acknowledged to their users.
pub struct Honest {
    pub(crate) stores: Vec<Store>,
    /// One of their nodes, for its clock.
    node: Node,
    /// Of each key the latest write that was acknowledged.
    acknowledged: BTreeMap<u64, (Version, Option<Bytes>)>,
}

impl Honest {
    /// Opens a store on each of `nodes` but the one at `lying`, which says what `draw` draws: a
    /// number below the one that it is given. Ready once all know each other.
    ///
    /// # Panics
    /// If they do not.
    pub async fn beside_a_liar(
        mut nodes: Vec<Node>,
        lying: usize,
        draw: impl FnMut(u64) -> u64 + Send + 'static,
    ) -> Self {
        let lying = nodes.remove(lying);
        let mut stores = Vec::new();
        for node in &nodes {
            let extension = StoreExtension::new(MemoryStorage::new())
                .timeout(SECOND)
                .exchange_interval(SECOND)
                .purge_interval(SECOND)
                .purge_after(2 * SECOND);
            stores.push(node.add_extension(extension).await.expect("the node has no store"));
        }
        // The only voter of a store may erase it, so the honest replicas found the store.
        for store in &stores {
            store.ready().await.expect("the node runs");
        }
        let liar = Liar::join(&lying, nodes.iter().map(Node::id), draw);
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

    /// A user of the replica at `at` writes, or deletes if there is no value.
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

    /// Waits until all have the same.
    ///
    /// # Panics
    /// If they stay different for a minute, or have lost what was acknowledged.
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

    /// What was acknowledged is there, or something newer; of a key that is deleted, perhaps
    /// nothing.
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

    /// Writes each key on each replica.
    ///
    /// # Panics
    /// If one takes no more writes.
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

/// What a replica itself has, tombstones included.
async fn contents(store: &Store) -> BTreeMap<Key, Document> {
    let replica = &store.shared.replica;
    let entries = replica.scan("k", None, usize::MAX).await.expect("it is in memory");
    let keys: Vec<Key> = entries.into_iter().map(|entry| entry.key).collect();
    let got = replica.get("k", keys.clone()).await.expect("it is in memory");
    keys.into_iter().zip(got).filter_map(|(key, document)| Some((key, document?))).collect()
}

/// The latest document of each key.
fn latest(held: Vec<BTreeMap<Key, Document>>) -> BTreeMap<Key, Document> {
    let mut latest = BTreeMap::<Key, Document>::new();
    for (key, document) in held.into_iter().flatten() {
        if latest.get(&key).is_none_or(|held| held.version < document.version) {
            latest.insert(key, document);
        }
    }
    latest
}

/// A document at the end of what receivers allow is not sent on yet (docs/protocol.md §6.2.3), so
/// the replicas may differ in it.
fn are_equal(held: &[BTreeMap<Key, Document>], wall: WallTime) -> bool {
    let latest = later(wall, STAMP_SENT_MAX);
    let waits =
        |key| held.iter().filter_map(|held| held.get(key)).any(|held| held.version.stamp > latest);
    let keys: BTreeSet<&Key> = held.iter().flat_map(BTreeMap::keys).collect();
    let is_same = |key| held.windows(2).all(|pair| pair[0].get(key) == pair[1].get(key));
    keys.into_iter().all(|key| is_same(key) || waits(key))
}
