//! Shows that the swarm's oracle can fail, by running it on stores with one defect each.
//!
//! Each defect is in the storage, where it breaks §6.2.1, §6.5.1 or durability. So the store itself
//! needs no switch for tests.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use chinwag::Bytes;
use chinwag::cluster::WeakNode;
use chinwag_sim::{World, check, millis, secs, step_back};
use chinwag_store::{Document, Entry, Key, MemoryStorage, Storage, Version};

use super::cluster::{Disk, contents};
use super::swarm::{HOSTS, Scene, TIME, power_failure, swarm, users_write_and_things_go_wrong};

/// A defect of a storage.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Wrong {
    /// Of two writes with one stamp, the one that arrives later wins.
    TiesByArrival,
    /// Tombstones are gone after a second.
    PurgesByAge,
    /// A write is acknowledged half a second before it is durable.
    AcknowledgesFirst,
}

struct Mutant {
    wrong: Wrong,
    disk: Disk,
    /// The documents that the process sees, including those that are not yet durable.
    memory: Arc<MemoryStorage>,
}

impl Mutant {
    fn new(wrong: Wrong, disk: Disk) -> Self {
        let memory = MemoryStorage::new();
        for ((keyspace, key), document) in contents(&disk.below) {
            let merged = memory.merge(&keyspace, vec![(key, document)]);
            futures_lite::future::block_on(merged).expect("infallible");
        }
        Self { wrong, disk, memory: Arc::new(memory) }
    }

    fn seen(&self) -> &MemoryStorage {
        if self.wrong == Wrong::AcknowledgesFirst { &self.memory } else { &self.disk.below }
    }

    /// Purges all tombstones that are older than a second, without asking other replicas.
    async fn age(&self, keyspace: &str) -> Result<(), !> {
        let Some(node) = self.disk.hooks.node.upgrade() else { return Ok(()) };
        let before = node.now().wall.as_micros().saturating_sub(1_000_000);
        let entries = self.disk.below.scan(keyspace, None, usize::MAX).await?;
        let old =
            entries.into_iter().filter(|it| it.is_tombstone && it.version.stamp.micros() < before);
        let old: Vec<(Key, Version)> = old.map(|it| (it.key, it.version)).collect();
        self.disk.below.purge(keyspace, &old).await
    }
}

fn later(node: &WeakNode, work: impl Future<Output = ()> + Send + 'static) {
    if let Some(node) = node.upgrade() {
        let sleep = node.sleep(millis(500));
        node.spawn(async move {
            sleep.await;
            work.await;
        });
    }
}

impl Storage for Mutant {
    type Error = !;

    async fn keyspaces(&self) -> Result<Vec<String>, !> {
        self.seen().keyspaces().await
    }

    async fn scan(&self, keyspace: &str, after: Option<&Key>, max: usize) -> Result<Vec<Entry>, !> {
        if self.wrong == Wrong::PurgesByAge {
            self.age(keyspace).await?;
        }
        self.seen().scan(keyspace, after, max).await
    }

    async fn get(&self, keyspace: &str, keys: &[Key]) -> Result<Vec<Option<Document>>, !> {
        self.seen().get(keyspace, keys).await
    }

    async fn merge(&self, keyspace: &str, documents: Vec<(Key, Document)>) -> Result<(), !> {
        match self.wrong {
            Wrong::TiesByArrival => {
                // The replica passes on no document that its index knows to be older. So the defect
                // shows only between writes that wait for the disk together, and acts after that.
                self.disk.merge(keyspace, documents.clone()).await?;

                let stored: BTreeMap<Key, Version> = {
                    let entries = self.disk.below.scan(keyspace, None, usize::MAX).await?;
                    entries.into_iter().map(|entry| (entry.key, entry.version)).collect()
                };
                let ties = documents.iter().filter_map(|(key, document)| {
                    let stored = stored.get(key)?;
                    (stored.stamp == document.version.stamp && *stored > document.version)
                        .then(|| (key.clone(), *stored))
                });
                self.disk.below.purge(keyspace, &ties.collect::<Vec<_>>()).await?;
                return self.disk.below.merge(keyspace, documents).await;
            }
            Wrong::PurgesByAge => self.age(keyspace).await?,
            Wrong::AcknowledgesFirst => {
                self.memory.merge(keyspace, documents.clone()).await?;
                let (below, keyspace) = (self.disk.below.clone(), keyspace.to_owned());
                later(&self.disk.hooks.node, async move {
                    below.merge(&keyspace, documents).await.expect("infallible");
                });
                return Ok(());
            }
        }
        self.disk.merge(keyspace, documents).await
    }

    async fn purge(&self, keyspace: &str, entries: &[(Key, Version)]) -> Result<(), !> {
        if self.wrong == Wrong::AcknowledgesFirst {
            self.memory.purge(keyspace, entries).await?;
            let (below, keyspace, entries) =
                (self.disk.below.clone(), keyspace.to_owned(), entries.to_vec());
            // Writes become durable in their order.
            later(&self.disk.hooks.node, async move {
                below.purge(&keyspace, &entries).await.expect("infallible");
            });
            return Ok(());
        }
        self.disk.purge(keyspace, entries).await
    }

    async fn load_mark(&self, name: &str) -> Result<Option<Bytes>, !> {
        self.disk.load_mark(name).await
    }

    async fn save_mark(&self, name: &str, mark: Bytes) -> Result<(), !> {
        self.disk.save_mark(name, mark).await
    }
}

/// Searches for the defect, and returns the message of the failure.
fn found(trouble: fn(&World), open: fn(Disk) -> Mutant) -> String {
    let search = || {
        check(0..200, |world| async move {
            // Only values are compared, because users cannot see that a tombstone is missing.
            let looked_at = |document: &Document| !document.is_tombstone();
            let scene = Scene { looked_at, rewrites: false, ..Scene::new(trouble, open) };
            users_write_and_things_go_wrong(&world, scene).await;
        });
    };
    let failed = catch_unwind(AssertUnwindSafe(search)).expect_err("it is found");
    failed.downcast_ref::<String>().expect("words").clone()
}

/// Sets all wall clocks back for as long as users write. Stamps then advance only by their
/// counters, so concurrent writes often tie.
fn clocks_go_back(world: &World) {
    for host in 0..u32::try_from(HOSTS).expect("few") {
        world.now_goes_wrong().clock(host, step_back(secs(TIME)));
    }
}

#[test]
#[ignore = "slow"]
fn a_correct_storage_passes_with_frequent_ties() {
    check(0..4, |world| async move {
        let scene = Scene { rewrites: false, ..Scene::new(clocks_go_back, |disk| disk) };
        users_write_and_things_go_wrong(&world, scene).await;
    });
}

#[test]
#[ignore = "slow"]
fn ties_by_arrival_are_found() {
    let text = found(clocks_go_back, |disk| Mutant::new(Wrong::TiesByArrival, disk));
    let says = ["replicas differ", "a write is lost", "a read of"];
    assert!(says.iter().any(|words| text.contains(words)), "{text}");
}

#[test]
#[ignore = "slow"]
fn tombstones_purged_by_age_are_found() {
    let text = found(swarm, |disk| Mutant::new(Wrong::PurgesByAge, disk));
    let says = ["replicas differ", "a delete undone", "a write is lost", "a read of"];
    assert!(says.iter().any(|words| text.contains(words)), "{text}");
}

#[test]
#[ignore = "slow"]
fn acknowledging_before_it_is_durable_is_found() {
    let text = found(power_failure, |disk| Mutant::new(Wrong::AcknowledgesFirst, disk));
    let says = ["a write is lost", "a read of"];
    assert!(says.iter().any(|words| text.contains(words)), "{text}");
}
