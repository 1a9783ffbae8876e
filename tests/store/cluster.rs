//! Stores on virtual hosts whose disks outlive their processes.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chinwag::cluster::WeakNode;
use chinwag::{Bytes, Node, NodeId};
use chinwag_sim::{World, millis, secs};
use chinwag_store::{Document, Key, MemoryStorage, Storage, Store, StoreExtension};
use chinwag_tests::hooked::{Call, Hooked, Hooks};
use chinwag_tests::wait::{holds_by, until};

use crate::switched::{DiskState, Switch};

/// A read cache for three small documents, so that runs have hits, misses and evictions.
pub(crate) const TINY_CACHE_LEN: usize = 700;

/// Each node's stored data, which survives restarts.
#[derive(Clone, Default)]
pub(crate) struct Disks {
    data: Arc<Mutex<BTreeMap<NodeId, MemoryStorage>>>,
    states: Arc<Mutex<BTreeMap<NodeId, Arc<Switch>>>>,
}

impl Disks {
    pub(crate) fn of(&self, id: NodeId) -> MemoryStorage {
        self.data.lock().expect("whole").entry(id).or_default().clone()
    }

    pub(crate) fn switch(&self, id: NodeId) -> Arc<Switch> {
        self.states.lock().expect("whole").entry(id).or_default().clone()
    }

    pub(crate) fn set_state(&self, id: NodeId, state: DiskState) {
        self.switch(id).set(state);
    }

    /// Gives the disk of the node `from` to the node `to`.
    pub(crate) fn move_disk(&self, from: NodeId, to: NodeId) {
        let disk = self.of(from);
        self.lose(from);
        self.data.lock().expect("whole").insert(to, disk);
    }

    /// Returns a copy of the disk of the node `id`, as a snapshot of its volume would.
    pub(crate) fn snapshot(&self, id: NodeId) -> MemoryStorage {
        copy_of(&self.of(id), |_| true)
    }

    /// Replaces the disk of the node `id` from its next start on.
    pub(crate) fn restore(&self, id: NodeId, snapshot: MemoryStorage) {
        self.data.lock().expect("whole").insert(id, snapshot);
    }

    /// Erases the disk of the node `id`, so that the node restarts with an empty one.
    pub(crate) fn lose(&self, id: NodeId) {
        self.data.lock().expect("whole").remove(&id);
    }
}

/// A storage whose operations take simulated time. It calls back into the node before and after
/// each operation and when it is dropped, as a user's storage may.
pub(crate) type Disk = Hooked<DiskHooks>;

/// Opens a [`Disk`] of `node`, which keeps its data in `below`.
pub(crate) fn open_disk(below: MemoryStorage, node: &Node) -> Disk {
    let hooks = DiskHooks {
        node: node.downgrade(),
        real_time: Duration::ZERO,
        called_back: Some(Arc::default()),
        stalls: Arc::default(),
        under_way: Arc::default(),
        merged: None,
        rosters: None,
    };
    Hooked { below, hooks }
}

/// The delays of a [`Disk`], and its records of the calls.
pub(crate) struct DiskHooks {
    pub(crate) node: WeakNode,
    /// The real time for which each operation blocks. It does not advance simulated time.
    pub(crate) real_time: Duration,
    /// The number of calls back into the node, or `None` to make none.
    pub(crate) called_back: Option<Arc<AtomicU64>>,
    /// The extra duration of each merge, in milliseconds.
    pub(crate) stalls: Arc<AtomicU64>,
    pub(crate) under_way: Arc<UnderWay>,
    /// A log of the merged keys, in order.
    pub(crate) merged: Option<Arc<Mutex<Vec<Key>>>>,
    /// A log of the saved values of the mark `v1.roster`.
    pub(crate) rosters: Option<Arc<Mutex<Vec<Bytes>>>>,
}

/// An operation of a [`Disk`] that has begun.
pub(crate) struct Operation {
    /// Whether the result takes time to return.
    returns_late: bool,
    _merging: Option<Merging>,
}

/// The current and the peak size of the values that are being merged, in bytes.
#[derive(Default)]
pub(crate) struct UnderWay {
    now: AtomicU64,
    pub(crate) most: AtomicU64,
}

/// A guard that counts the bytes of one merge in [`UnderWay`] until it is dropped.
struct Merging(Arc<UnderWay>, u64);

impl Merging {
    fn begin(under_way: &Arc<UnderWay>, documents: &[(Key, Document)]) -> Self {
        let values = documents.iter().filter_map(|(_, document)| document.value.as_ref());
        let len = values.map(|value| value.len() as u64).sum();
        let now = under_way.now.fetch_add(len, Ordering::Relaxed) + len;
        under_way.most.fetch_max(now, Ordering::Relaxed);
        Self(under_way.clone(), len)
    }
}

impl Drop for Merging {
    fn drop(&mut self) {
        self.0.now.fetch_sub(self.1, Ordering::Relaxed);
    }
}

impl DiskHooks {
    /// Takes every lock of the node that users can reach.
    fn calls_back(&self) {
        if let Some((count, node)) = self.called_back.as_ref().zip(self.node.upgrade()) {
            drop((node.stats(), node.members()));
            let _ = node.clock().now();
            count.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[expect(clippy::disallowed_methods, reason = "makes the host slow")]
    pub(crate) async fn takes(&self, time: Duration) {
        if !self.real_time.is_zero() {
            std::thread::sleep(self.real_time);
        }
        let sleep = self.node.upgrade().map(|node| node.sleep(time));
        if let Some(sleep) = sleep {
            sleep.await;
        }
    }
}

impl Hooks for DiskHooks {
    type Error = !;
    type State = Operation;

    async fn before(&self, call: Call<'_>) -> Result<Operation, !> {
        self.calls_back();

        let mut merging = None;
        match call {
            Call::Merge(documents) => {
                if let Some(merged) = &self.merged {
                    let keys = documents.iter().map(|(key, _)| key.clone());
                    merged.lock().expect("whole").extend(keys);
                }
                merging = Some(Merging::begin(&self.under_way, documents));
                self.takes(millis(2 + self.stalls.load(Ordering::Relaxed))).await;
            }
            Call::Purge(_) => self.takes(millis(2)).await,
            Call::SaveMark(name, mark) => {
                self.takes(millis(2)).await;
                if name == "v1.roster"
                    && let Some(rosters) = &self.rosters
                {
                    rosters.lock().expect("whole").push(mark.clone());
                }
            }
            Call::Keyspaces | Call::Scan | Call::Get(_) | Call::LoadMark => {}
        }

        let returns_late = call.is_write() || matches!(call, Call::Get(_));
        Ok(Operation { returns_late, _merging: merging })
    }

    async fn after(&self, operation: Operation) -> Result<(), !> {
        if operation.returns_late {
            self.takes(millis(1)).await;
            self.calls_back();
        }
        Ok(())
    }
}

impl Drop for DiskHooks {
    fn drop(&mut self) {
        self.calls_back();
    }
}

/// The stores that run, by host.
#[derive(Clone, Default)]
pub(crate) struct Stores(Arc<Mutex<BTreeMap<NodeId, Store>>>);

impl Stores {
    /// Starts `count` nodes with a replica each, on storages that `open` opens at every start, and
    /// waits until all know each other.
    pub(crate) async fn start<S: Storage>(
        world: &World,
        count: usize,
        open: impl Fn(&Node) -> S + Send + Sync + 'static,
        configure: fn(StoreExtension) -> StoreExtension,
    ) -> Self {
        let extension =
            move |node: &Node| configure(StoreExtension::new(open(node)).replicas_at_least(1));
        Self::start_extensions(world, count, Box::new(extension)).await
    }

    async fn start_extensions(
        world: &World,
        count: usize,
        extension: Box<dyn Fn(&Node) -> StoreExtension + Send + Sync>,
    ) -> Self {
        let stores = Self::default();
        let started = stores.clone();
        let boot = move |node: &Node| {
            let extension = extension(node);
            let (node, started) = (node.clone(), started.clone());
            node.clone().spawn(async move {
                let store =
                    node.add_extension(extension).await.unwrap_or_else(|error| panic!("{error}"));
                started.0.lock().expect("whole").insert(node.id(), store);
            });
            Ok::<(), !>(())
        };
        world.cluster(count, boot).await;

        let deadline = world.now() + secs(30);
        let knows_all = |at| stores.at(at).is_some_and(|store| store.replicas().len() == count - 1);
        let have_met = async || (0..count).all(knows_all);
        until(world, deadline, millis(100), "all replicas know each other", have_met).await;
        stores
    }

    /// Waits for the next start of `host`, and returns its new store.
    pub(crate) async fn next(&self, world: &World, host: usize) -> Store {
        self.0.lock().expect("whole").remove(&id(host));

        let deadline = world.now() + secs(60);
        let goal = format!("host {host} has started again");
        until(world, deadline, millis(1), &goal, async || self.at(host).is_some()).await;
        self.at(host).expect("it has started")
    }

    /// The latest store of a host.
    pub(crate) fn at(&self, host: usize) -> Option<Store> {
        self.0.lock().expect("whole").get(&id(host)).cloned()
    }
}

/// The id of the node on a host.
pub(crate) fn id(host: usize) -> NodeId {
    NodeId::new(host as u64 + 1)
}

/// Shortens the store's timeout and intervals, so that exchanges and purges happen within seconds.
pub(crate) fn quick(extension: StoreExtension) -> StoreExtension {
    extension
        .timeout(secs(1))
        .exchange_interval(secs(1))
        .purge_interval(secs(1))
        .purge_after(secs(2))
        .read_cache_len(TINY_CACHE_LEN)
}

/// Returns all documents in `storage`, including tombstones.
pub(crate) fn contents(storage: &MemoryStorage) -> BTreeMap<(String, Key), Document> {
    futures_lite::future::block_on(async {
        let mut all = BTreeMap::new();
        for keyspace in storage.keyspaces().await.expect("infallible") {
            let entries = storage.scan(&keyspace, None, usize::MAX).await.expect("infallible");
            for entry in entries {
                let mut documents = storage
                    .get(&keyspace, std::slice::from_ref(&entry.key))
                    .await
                    .expect("infallible");
                let document = documents.remove(0).expect("scanned");
                all.insert((keyspace.clone(), entry.key), document);
            }
        }
        all
    })
}

/// Returns a separate storage with the documents of `storage`, and the marks that `is_kept`
/// selects.
pub(crate) fn copy_of(storage: &MemoryStorage, is_kept: impl Fn(&str) -> bool) -> MemoryStorage {
    const MARKS: [&str; 6] =
        ["roster", "v1.roster", "v1.keepers", "v1.join", "v1.vetted", "v1.cluster"];

    let copy = MemoryStorage::new();
    let documents = contents(storage);
    futures_lite::future::block_on(async {
        for ((keyspace, key), document) in documents {
            let Ok(()) = copy.merge(&keyspace, vec![(key, document)]).await;
        }
        for name in MARKS.into_iter().filter(|name| is_kept(name)) {
            let Ok(Some(mark)) = storage.load_mark(name).await else { continue };
            let Ok(()) = copy.save_mark(name, mark).await;
        }
    });
    copy
}

/// Waits until `hosts` hold the same documents, including tombstones, and returns them.
pub(crate) async fn equal_within(
    world: &World,
    disks: &Disks,
    hosts: &[usize],
    time: Duration,
) -> BTreeMap<(String, Key), Document> {
    alike_within(world, disks, hosts, time, |_| true).await
}

/// Waits until `hosts` agree on the documents that `looked_at` selects, and returns those.
pub(crate) async fn alike_within(
    world: &World,
    disks: &Disks,
    hosts: &[usize],
    time: Duration,
    looked_at: fn(&Document) -> bool,
) -> BTreeMap<(String, Key), Document> {
    let deadline = world.now() + time;
    let of = |host: &usize| {
        let mut held = contents(&disks.of(id(*host)));
        held.retain(|_, document| looked_at(document));
        held
    };

    let mut held = Vec::new();
    let are_alike = async || {
        held = hosts.iter().map(of).collect();
        held.windows(2).all(|pair| pair[0] == pair[1])
    };
    let are_alike = holds_by(world, deadline, millis(200), are_alike).await;
    assert!(are_alike, "replicas differ: {}", difference(hosts, &held));
    held.into_iter().next().expect("a host")
}

fn difference(hosts: &[usize], held: &[BTreeMap<(String, Key), Document>]) -> String {
    let keys: std::collections::BTreeSet<_> = held.iter().flat_map(BTreeMap::keys).collect();
    let mut text = String::new();
    for key in keys {
        if held.windows(2).any(|pair| pair[0].get(key) != pair[1].get(key)) {
            for (host, held) in hosts.iter().zip(held) {
                text += &format!("\n  {host}: {:?} {:?}", key.1, held.get(key));
            }
        }
    }
    text
}
