//! [`Deployment`]: replicas as an orchestrator runs them. Each process has a store, and finds the
//! others by the name of a service.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chinwag::{Builder, Config, Node, OnRuntime};
use chinwag_sim::{World, millis, secs};
use chinwag_store::{Keyspace, ReplicaState, Store, StoreExtension};
use futures_util::future::join_all;

use super::cluster::{Disk, Disks, id};

/// What a deployment is like.
#[derive(Clone, Copy)]
pub(crate) struct Shape {
    /// The replicas at the start, on the first hosts.
    pub(crate) replicas: u32,
    pub(crate) hosts: u32,
    pub(crate) configure: fn(StoreExtension) -> StoreExtension,
    /// Returns the data centre of a host.
    pub(crate) site: fn(u32) -> &'static str,
}

impl Shape {
    /// Returns a deployment in one data centre, with the default settings.
    pub(crate) const fn new(replicas: u32, hosts: u32) -> Self {
        Self { replicas, hosts, configure: |it| it, site: |_| "here" }
    }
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
    stores: Arc<Mutex<BTreeMap<u32, Store>>>,
    /// The addresses that the name of the service has.
    service: Arc<Mutex<BTreeMap<u32, SocketAddr>>>,
}

impl Deployment {
    /// Starts the first replicas, and waits until all of them vote.
    pub(crate) async fn start(world: &World, shape: Shape) -> Self {
        world.spare_hosts((shape.hosts - shape.replicas) as usize);
        let (disks, stores, service) = Default::default();
        let deployment = Self { world: world.clone(), disks, hosts: shape.hosts, stores, service };
        let Self { disks, stores, service, .. } = deployment.clone();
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
            let disk = Disk::new(disks.of(node.id()), node);
            let (extension, own) = ((shape.configure)(StoreExtension::new(disk)), node.clone());
            let stores = stores.clone();
            node.spawn(async move {
                // It fails if the node leaves at once.
                if let Ok(store) = own.add_extension(extension).await {
                    stores.lock().expect("whole").insert(host, store);
                }
            });
            Ok::<(), Infallible>(())
        };
        world.cluster_with(shape.replicas as usize, Config::lan(), configure, boot).await;
        deployment.ready(0..shape.replicas).await;
        world.run_for(secs(1)).await;
        deployment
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

    /// Returns the state of the replica `of` as the replica on `host` sees it.
    pub(crate) fn state(&self, host: u32, of: u32) -> Option<ReplicaState> {
        self.running(host)?.roster().get(&id(of as usize)).copied()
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

    /// Moves the disk of a stopped host to another one, whose node has another id.
    pub(crate) fn move_disk(&self, from: u32, to: u32) {
        self.disks.move_disk(id(from as usize), id(to as usize));
    }

    /// Cuts these hosts off from all others for a time.
    pub(crate) fn split(&self, apart: &[u32], time: Duration) {
        let others = (0..self.hosts).filter(|host| !apart.contains(host));
        self.world.now_goes_wrong().lasting(time).partition(apart.iter().copied(), others);
    }

    /// Returns whether the replica on a host has caught up and votes.
    pub(crate) fn is_ready(&self, host: u32) -> bool {
        self.running(host).is_some_and(|store| store.is_ready() && !store.stats().is_joining)
    }

    /// Waits until the replicas on these hosts have caught up and vote.
    pub(crate) async fn ready(&self, hosts: impl IntoIterator<Item = u32>) {
        for host in hosts {
            self.until(secs(60), &format!("host {host} is ready"), || self.is_ready(host)).await;
        }
    }

    pub(crate) async fn until(&self, time: Duration, what: &str, is_so: impl Fn() -> bool) {
        assert!(self.within(time, is_so).await, "not within {time:?}: {what}{}", self.describe());
    }

    /// Waits for a condition, and returns whether it has come about in time.
    pub(crate) async fn within(&self, time: Duration, is_so: impl Fn() -> bool) -> bool {
        let until = self.world.now() + time;
        while !is_so() && self.world.now() < until {
            self.world.run_for(millis(50)).await;
        }
        is_so()
    }

    /// Returns a line for each replica that runs, with those that it counts.
    pub(crate) fn describe(&self) -> String {
        let line = |host| {
            let store = self.running(host)?;
            let mut roster = store.roster();
            roster.retain(|_, state| *state != ReplicaState::Removed);
            Some(format!("\n  host {host}, ready {}: {roster:?}", store.is_ready()))
        };
        (0..self.hosts).filter_map(line).collect()
    }
}
