//! [`Deployment`]: replicas as an orchestrator runs them. Each process opens its store when it
//! starts, and finds the others by the name of a service.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chinwag::cluster::OnRuntime;
use chinwag::{Builder, Bytes, Config, Node, NodeId, Timestamp, View};
use chinwag_sim::{World, millis, secs};
use chinwag_store::{
    Document, Key, Keyspace, OpenError, ReplicaState, Storage, Store, StoreExtension, Version,
};
use chinwag_tests::hooked::Hooked;
use chinwag_tests::wait::holds_by;
use futures_lite::future::block_on;
use futures_util::future::join_all;

use super::cluster::{Disks, TINY_CACHE_LEN, contents, id, open_disk};
use super::switched::Switched;

/// The size and settings of a deployment.
#[derive(Clone, Copy)]
pub(crate) struct Shape {
    /// The number of initial replicas. They run on the first hosts.
    pub(crate) replicas: u32,
    pub(crate) hosts: u32,
    pub(crate) configure: fn(StoreExtension) -> StoreExtension,
    /// Returns the data centre of a host.
    pub(crate) site: fn(u32) -> &'static str,
    pub(crate) preset: fn() -> Config,
}

impl Shape {
    /// Returns a deployment in one data centre, with the default settings.
    pub(crate) const fn new(replicas: u32, hosts: u32) -> Self {
        Self { replicas, hosts, configure: |it| it, site: |_| "here", preset: Config::lan }
    }
}

/// The mark `v1.roster`.
#[derive(rkyv::Archive, rkyv::Serialize)]
pub(crate) struct Agreement {
    pub(crate) storage: u64,
    pub(crate) roster: Roster,
    keeps_all: bool,
    promised: u64,
    accepted: Option<(u64, Roster)>,
    away: Vec<(u64, u64, bool)>,
}

#[derive(rkyv::Archive, rkyv::Serialize)]
pub(crate) struct Roster {
    pub(crate) number: u64,
    pub(crate) origin: u64,
    /// The id, the storage and the data centre of each voter.
    pub(crate) voters: Vec<(u64, u64, Option<String>)>,
}

/// How a process ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    Leave,
    Crash,
}

#[derive(Clone)]
pub(crate) struct Deployment {
    pub(crate) world: World,
    pub(crate) disks: Disks,
    pub(crate) hosts: u32,
    configure: fn(StoreExtension) -> StoreExtension,
    stores: Arc<Mutex<BTreeMap<u32, Store>>>,
    /// The hosts whose nodes run without a store.
    idle: Arc<Mutex<BTreeSet<u32>>>,
    /// The addresses to which the service name resolves, by host.
    service: Arc<Mutex<BTreeMap<u32, SocketAddr>>>,
    /// The setting of the processes that start, or `None` for the default.
    may_found: Arc<Mutex<Option<bool>>>,
    rosters: Arc<Mutex<Vec<Bytes>>>,
}

impl Deployment {
    /// Starts the first replicas, and waits until all of them vote.
    pub(crate) async fn start(world: &World, shape: Shape) -> Self {
        let deployment = Self::start_nodes(world, shape, shape.replicas, BTreeSet::new()).await;
        deployment.ready(0..shape.replicas).await;
        world.run_for(secs(1)).await;
        deployment
    }

    /// Starts a node on every host. Then adds the first replicas, and waits until they have caught
    /// up. The other hosts are idle until [`Self::add`].
    pub(crate) async fn with_idle(
        world: &World,
        hosts: u32,
        replicas: u32,
        configure: fn(StoreExtension) -> StoreExtension,
    ) -> Self {
        let shape = Shape { configure, ..Shape::new(replicas, hosts) };
        let deployment = Self::start_nodes(world, shape, hosts, (0..hosts).collect()).await;
        for host in 0..replicas {
            deployment.add(host).await;
        }
        for host in 0..replicas {
            deployment.caught_up(host).await;
        }
        world.run_for(secs(1)).await;
        deployment
    }

    async fn start_nodes(world: &World, shape: Shape, nodes: u32, idle: BTreeSet<u32>) -> Self {
        let Shape { hosts, configure, .. } = shape;
        world.spare_hosts((hosts - nodes) as usize);
        let ((disks, stores, service), idle) = (Default::default(), Arc::new(Mutex::new(idle)));
        let may_found = Arc::new(Mutex::new(Some(true)));
        let deployment = Self {
            world: world.clone(),
            disks,
            hosts,
            configure,
            stores,
            idle,
            service,
            may_found,
            rosters: Arc::default(),
        };
        let Self { disks, stores, idle, service, may_found, rosters, .. } = deployment.clone();
        let listed = service.clone();
        let configure = move |builder: Builder<OnRuntime>, _| {
            let listed = listed.clone();
            builder.seed_provider("service", move || {
                std::future::ready(Ok(listed.lock().expect("whole").values().copied().collect()))
            })
        };
        let boot = move |node: &Node| {
            let host = u32::try_from(node.id().get() - 1).expect("few");
            node.set_metadata_entry("dc", (shape.site)(host)).expect("there is room");
            service.lock().expect("whole").insert(host, node.advertised_addr());
            if idle.lock().expect("whole").contains(&host) {
                return Ok(());
            }
            let disks = disks.clone();
            let rosters = rosters.clone();
            let may_found = *may_found.lock().expect("whole");
            let extension = move |node: &Node| {
                let mut disk = open_disk(disks.of(node.id()), node);
                // Callbacks into the node are slow, and the tests in `swarm` cover them.
                disk.hooks.called_back = None;
                disk.hooks.rosters = Some(rosters.clone());
                let disk = Hooked { below: disk, hooks: Switched(disks.switch(node.id())) };
                let extension =
                    StoreExtension::new(disk).replicas_at_least(1).read_cache_len(TINY_CACHE_LEN);
                (shape.configure)(match may_found {
                    Some(may_found) => extension.may_found(may_found),
                    None => extension,
                })
            };
            let own = node.clone();
            let stores = stores.clone();
            node.spawn(async move {
                loop {
                    match own.add_extension(extension(&own)).await {
                        Ok(store) => {
                            return drop(stores.lock().expect("whole").insert(host, store));
                        }
                        Err(OpenError::Storage(_)) => own.sleep(secs(1)).await,
                        // Adding the store fails if the node leaves right after its start.
                        Err(_) => return,
                    }
                }
            });
            Ok::<(), !>(())
        };
        world.cluster_with(nodes as usize, (shape.preset)(), configure, boot).await;
        deployment
    }

    /// Gives `may_found(false)` to the processes that start from now on.
    pub(crate) fn forbid_founding(&self) {
        *self.may_found.lock().expect("whole") = Some(false);
    }

    /// Gives no `may_found` to the processes that start from now on, so that they await a permit.
    pub(crate) fn found_by_default(&self) {
        *self.may_found.lock().expect("whole") = None;
    }

    /// Takes the disk of a stopped host away, until it is [mounted](Self::mount) again.
    pub(crate) fn unmount(&self, host: u32) {
        self.move_disk(host, self.hosts + host);
    }

    /// Gives a stopped host its disk back, which hides the files that it has written meanwhile.
    pub(crate) fn mount(&self, host: u32) {
        self.move_disk(self.hosts + host, host);
    }

    /// Returns the marks `v1.roster` that were saved since the last call, in their order.
    pub(crate) fn take_saved_rosters(&self) -> Vec<Bytes> {
        std::mem::take(&mut self.rosters.lock().expect("whole"))
    }

    /// Opens the store on an idle host, on a storage without latency.
    pub(crate) async fn add(&self, host: u32) -> Store {
        let extension =
            (self.configure)(StoreExtension::new(self.disks.of(id_of(host))).replicas_at_least(1));
        let node = self.world.node(host).expect("it runs");
        let store = node.add_extension(extension).await.expect("it opens");
        self.idle.lock().expect("whole").remove(&host);
        self.stores.lock().expect("whole").insert(host, store.clone());
        store
    }

    /// Returns the store that is open on a host.
    pub(crate) fn running(&self, host: u32) -> Option<Store> {
        self.world.node(host)?;
        let store = self.stores.lock().expect("whole").get(&host).cloned();
        store.filter(|store| !store.roster().is_empty())
    }

    pub(crate) fn store(&self, host: u32) -> Store {
        self.running(host).unwrap_or_else(|| panic!("host {host} has no store"))
    }

    pub(crate) fn keyspace(&self, host: u32) -> Keyspace {
        self.store(host).keyspace("k").expect("a name")
    }

    /// Returns the number of values in the keyspace `k` on the disk of `host`. Unlike
    /// [`Keyspace::len`], it does not wait for the first copy.
    pub(crate) fn held(&self, host: u32) -> usize {
        let Ok(entries) = block_on(self.disks.of(id_of(host)).scan("k", None, usize::MAX));
        entries.iter().filter(|entry| !entry.is_tombstone).count()
    }

    /// Returns the state of the replica `of` as the replica on `host` sees it.
    pub(crate) fn state(&self, host: u32, of: u32) -> Option<ReplicaState> {
        self.running(host)?.roster().get(&id_of(of)).copied()
    }

    /// Returns the mark `v1.roster` on the disk of `host`.
    pub(crate) fn agreement(&self, host: u32) -> Option<View<Agreement>> {
        let Ok(mark) = block_on(self.disks.of(id_of(host)).load_mark("v1.roster"));
        Some(View::new(mark?).expect("the layout of the releases"))
    }

    /// Returns the hosts in the roster that `host` has saved.
    pub(crate) fn voters(&self, host: u32) -> Vec<u32> {
        let Some(mark) = self.agreement(host) else { return Vec::new() };
        let ids = mark.roster.voters.iter().map(|it| it.0.to_native());
        ids.map(|id| u32::try_from(id - 1).expect("few")).collect()
    }

    /// Returns the hosts for which the condition of `host` says that it waits.
    pub(crate) fn awaited_by(&self, host: u32) -> Vec<u32> {
        let text = self.world.node(host).expect("it runs").readiness().to_string();
        let Some((_, ids)) = text.split_once("it waits for ") else { return Vec::new() };
        let ids = ids.split(|it: char| !it.is_ascii_digit());
        ids.filter_map(|id| id.parse::<u32>().ok()).map(|id| id - 1).collect()
    }

    /// Returns whether the guide's check allows deleting the disk of `host`.
    pub(crate) fn may_delete_disk(&self, host: u32) -> bool {
        let stores: Vec<_> = (0..self.hosts).filter_map(|at| self.running(at)).collect();
        stores.iter().all(|store| {
            let state = store.roster().get(&id_of(host)).copied();
            matches!(state, Some(ReplicaState::Left | ReplicaState::Removed))
                && !store.pending_hand_overs().contains(&id_of(host))
        })
    }

    /// Returns the versions of the tombstones on the disk of `host`.
    pub(crate) fn tombstones(&self, host: u32) -> impl Iterator<Item = Version> + use<> {
        let documents = contents(&self.disks.of(id_of(host))).into_values();
        documents.filter(Document::is_tombstone).map(|it| it.version)
    }

    /// Starts a process on each host that has none.
    pub(crate) async fn up(&self, hosts: impl IntoIterator<Item = u32>) {
        join_all(hosts.into_iter().map(|host| self.world.start(host))).await;
    }

    /// Ends these processes at the same moment, and waits until they are gone.
    pub(crate) async fn down(&self, hosts: impl IntoIterator<Item = u32>, end: End) {
        let stop = async |host| {
            let Some(epoch) = self.world.node(host).map(|node| node.epoch()) else { return };
            self.service.lock().expect("whole").remove(&host);
            match end {
                End::Leave => self.world.now_goes_wrong().leave(host),
                End::Crash => self.world.now_goes_wrong().crash(host),
            }
            let has_ended = || self.world.node(host).is_none_or(|node| node.epoch() != epoch);
            self.until(secs(60), "a process ends", has_ended).await;
        };
        join_all(hosts.into_iter().map(stop)).await;
    }

    /// Begins to stop the process on `host`. If `time` is given, the process restarts after it.
    pub(crate) async fn stop(&self, host: u32, end: End, time: Option<Duration>) {
        let now = self.world.now_goes_wrong();
        let now = if let Some(time) = time { now.lasting(time) } else { now };
        match end {
            End::Leave => now.leave(host),
            End::Crash => now.crash(host),
        }
        self.stores.lock().expect("whole").remove(&host);
        self.world.run_for(millis(1)).await;
    }

    /// Restarts a host with an empty disk.
    pub(crate) async fn replace_disk(&self, host: u32, end: End) {
        self.stop(host, end, Some(secs(2))).await;
        self.disks.lose(id_of(host));
    }

    /// Puts `count` documents of `len` bytes on the disk of `host`. Saves no join phase, so the
    /// disk looks like one from a release without that mark.
    pub(crate) async fn fill(&self, host: u32, keyspace: &str, count: u64, len: usize) {
        let version = Version { stamp: Timestamp::from_raw(1), node: id_of(0) };
        let document = Document { version, value: Some(vec![7; len].into()) };
        let documents = (0..count).map(|key| (Key::from(key), document.clone())).collect();
        self.disks.of(id_of(host)).merge(keyspace, documents).await.expect("infallible");
    }

    /// Moves the disk of a stopped host to another one, whose node has another id.
    pub(crate) fn move_disk(&self, from: u32, to: u32) {
        self.disks.move_disk(id_of(from), id_of(to));
    }

    /// Cuts these hosts off from all others for a time.
    pub(crate) fn split(&self, apart: &[u32], time: Duration) {
        let others = (0..self.hosts).filter(|host| !apart.contains(host));
        self.world.now_goes_wrong().lasting(time).partition(apart.iter().copied(), others);
    }

    /// Returns whether the replica on a host has caught up and votes.
    pub(crate) fn is_ready(&self, host: u32) -> bool {
        self.running(host).is_some_and(|store| store.is_ready())
            && self.state(host, host) == Some(ReplicaState::Ready)
    }

    /// Waits until the replicas on these hosts have caught up and vote.
    pub(crate) async fn ready(&self, hosts: impl IntoIterator<Item = u32>) {
        for host in hosts {
            self.until(secs(60), &format!("host {host} is ready"), || self.is_ready(host)).await;
        }
    }

    /// Waits until the replica on a host has caught up, even if it does not vote yet.
    pub(crate) async fn caught_up(&self, host: u32) -> Store {
        let is_ready = || self.running(host).is_some_and(|store| store.is_ready());
        self.until(secs(120), &format!("host {host} has caught up"), is_ready).await;
        self.store(host)
    }

    /// Waits until a host sees `count` other live replicas.
    pub(crate) async fn sees(&self, host: u32, count: usize) {
        let does = || self.running(host).is_some_and(|store| store.replicas().len() == count);
        self.until(secs(60), &format!("host {host} sees {count} others"), does).await;
    }

    pub(crate) async fn until(&self, time: Duration, what: &str, is_so: impl Fn() -> bool) {
        assert!(self.within(time, is_so).await, "not within {time:?}: {what}{}", self.describe());
    }

    /// Waits up to `time` for `is_so` to hold, and returns whether it does.
    pub(crate) async fn within(&self, time: Duration, is_so: impl Fn() -> bool) -> bool {
        holds_by(&self.world, self.world.now() + time, millis(50), async || is_so()).await
    }

    /// Returns a line for each running replica, with its readiness, roster and pending hand-overs.
    pub(crate) fn describe(&self) -> String {
        let line = |host| {
            let store = self.running(host)?;
            let mut roster = store.roster();
            roster.retain(|_, state| *state != ReplicaState::Removed);
            let (is_ready, pending) = (store.is_ready(), store.pending_hand_overs());
            let awaited = self.awaited_by(host);
            let waits = format!("pending {pending:?}, waits for the hosts {awaited:?}");
            Some(format!("\n  host {host}, ready {is_ready}: {roster:?}, {waits}"))
        };
        (0..self.hosts).filter_map(line).collect()
    }
}

/// Returns the id of the node on a host.
pub(crate) fn id_of(host: u32) -> NodeId {
    id(host as usize)
}
