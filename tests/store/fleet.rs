//! [`Fleet`]: hosts on which an operator adds, replaces and removes replicas.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chinwag::{Node, NodeId, Timestamp};
use chinwag_sim::{World, millis, secs};
use chinwag_store::{Document, Key, Keyspace, Storage, Store, StoreExtension, Version};

use crate::cluster::{Disks, id};

/// Every host runs a node. Those that were given a store open it again at each start.
#[derive(Clone)]
pub(crate) struct Fleet {
    world: World,
    pub(crate) disks: Disks,
    shared: Arc<Shared>,
}

struct Shared {
    configure: fn(StoreExtension) -> StoreExtension,
    with_store: Mutex<BTreeSet<NodeId>>,
    stores: Mutex<BTreeMap<NodeId, Store>>,
}

impl Shared {
    async fn open(&self, node: &Node, disks: &Disks) -> Store {
        let extension = (self.configure)(StoreExtension::new(disks.of(node.id())));
        let store = node.add_extension(extension).await.expect("it opens");
        self.with_store.lock().expect("whole").insert(node.id());
        self.stores.lock().expect("whole").insert(node.id(), store.clone());
        store
    }
}

impl Fleet {
    /// Starts `hosts` nodes, and waits until the first `replicas` of them have caught up.
    pub(crate) async fn start(
        world: &World,
        hosts: usize,
        replicas: u32,
        configure: fn(StoreExtension) -> StoreExtension,
    ) -> Self {
        let (with_store, stores) = Default::default();
        let shared = Arc::new(Shared { configure, with_store, stores });
        let fleet = Self { world: world.clone(), disks: Disks::default(), shared: shared.clone() };
        let disks = fleet.disks.clone();
        let boot = move |node: &Node| {
            if shared.with_store.lock().expect("whole").contains(&node.id()) {
                let (shared, disks, own) = (shared.clone(), disks.clone(), node.clone());
                node.spawn(async move { drop(shared.open(&own, &disks).await) });
            }
            Ok::<(), Infallible>(())
        };
        world.cluster(hosts, boot).await;
        for host in 0..replicas {
            fleet.add(host).await;
        }
        for host in 0..replicas {
            fleet.ready(host).await;
        }
        world.run_for(secs(1)).await;
        fleet
    }

    /// Opens the store on a host.
    pub(crate) async fn add(&self, host: u32) -> Store {
        self.shared.open(&self.world.node(host).expect("it runs"), &self.disks).await
    }

    /// Returns the store that is open on a host.
    pub(crate) fn running(&self, host: u32) -> Option<Store> {
        self.world.node(host)?;
        let store = self.shared.stores.lock().expect("whole").get(&id_of(host)).cloned();
        store.filter(|store| !store.roster().is_empty())
    }

    pub(crate) fn store(&self, host: u32) -> Store {
        self.running(host).unwrap_or_else(|| panic!("host {host} has no store"))
    }

    pub(crate) fn keyspace(&self, host: u32) -> Keyspace {
        self.store(host).keyspace("k").expect("a name")
    }

    /// Waits until a host runs a store that is ready.
    pub(crate) async fn ready(&self, host: u32) -> Store {
        let is_ready = || self.running(host).is_some_and(|store| store.is_ready());
        self.until(secs(120), &format!("host {host} is ready"), is_ready).await;
        self.store(host)
    }

    /// Stops a host, in good order or not, and starts it again after `time` if there is one.
    pub(crate) async fn stop(&self, host: u32, how: Stop, time: Option<Duration>) {
        let now = self.world.now_goes_wrong();
        let now = if let Some(time) = time { now.lasting(time) } else { now };
        match how {
            Stop::Leave => now.leave(host),
            Stop::Crash => now.crash(host),
        }
        self.shared.stores.lock().expect("whole").remove(&id_of(host));
        self.world.run_for(millis(1)).await;
    }

    /// Restarts a host with an empty disk.
    pub(crate) async fn replace_disk(&self, host: u32, how: Stop) {
        self.stop(host, how, Some(secs(2))).await;
        self.disks.lose(id_of(host));
    }

    /// Waits until a host sees so many other live replicas.
    pub(crate) async fn sees(&self, host: u32, count: usize) {
        let does = || self.running(host).is_some_and(|store| store.replicas().len() == count);
        self.until(secs(60), &format!("host {host} sees {count} others"), does).await;
    }

    pub(crate) async fn until(&self, time: Duration, what: &str, is_so: impl Fn() -> bool) {
        let until = self.world.now() + time;
        while !is_so() {
            if self.world.now() >= until {
                let stores = self.shared.stores.lock().expect("whole").clone();
                let seen: Vec<_> =
                    stores.values().map(|it| (it, it.roster(), it.stats())).collect();
                panic!("not within {time:?}: {what}: {seen:?}");
            }
            self.world.run_for(millis(20)).await;
        }
    }

    /// Puts `count` documents of `len` bytes on the disk of a host, as a release without phases
    /// would have left them.
    pub(crate) async fn fill(&self, host: u32, keyspace: &str, count: u64, len: usize) {
        let version = Version { stamp: Timestamp::from_raw(1), node: id_of(0) };
        let document = Document { version, value: Some(vec![7; len].into()) };
        let documents = (0..count).map(|key| (Key::from(key), document.clone())).collect();
        self.disks.of(id_of(host)).merge(keyspace, documents).await.expect("infallible");
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stop {
    Leave,
    Crash,
}

pub(crate) fn id_of(host: u32) -> NodeId {
    id(host as usize)
}

/// The default settings.
pub(crate) const fn plain(extension: StoreExtension) -> StoreExtension {
    extension
}
