//! [`Rig`]: a cluster of counters, whose program a test can replace.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use chinwag::{Node, NodeRuntime};
use chinwag_leases::{BoxError, Kept, Leases, Loading, NotHolder, Slots};
use chinwag_sim::{Handles, World, millis, secs};
use chinwag_store::{RedbStorage, Store, StoreExtension};
use serde::{Deserialize, Serialize};

pub(super) const SLOTS: u32 = 8;
pub(super) const KEYS: usize = 300;

/// The amount after whose addition the closure of `with` panics.
pub(super) const FATAL: u64 = 1_000;

pub(super) type Counts = BTreeMap<String, u64>;

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Shard {
    pub(super) counts: Counts,
}

pub(super) async fn empty<S: Default>(_: Loading) -> Result<S, BoxError> {
    Ok(S::default())
}

/// A function that adds an amount to the counter of a key on one node, and returns the sum.
pub(super) type Add = Arc<dyn Fn(&str, u64) -> Result<u64, NotHolder> + Send + Sync>;

/// Returns the [`Add`] of `kept`, whose states have their counters at `counts`.
pub(super) fn adder<S: 'static>(kept: Kept<S>, counts: fn(&mut S) -> &mut Counts) -> Add {
    Arc::new(move |key, amount| {
        kept.with(key, |state| {
            let sum = counts(state).entry(key.to_owned()).or_default();
            *sum += amount;
            assert_ne!(amount, FATAL, "the test wants a panic");
            *sum
        })
    })
}

pub(super) fn shards(kept: Kept<Shard>) -> Add {
    adder(kept, |shard| &mut shard.counts)
}

/// The extensions of one node.
#[derive(Clone)]
pub(super) struct Parts {
    pub(super) runtime: NodeRuntime,
    pub(super) leases: Leases,
    pub(super) slots: Slots,
    store: Option<Store>,
}

impl Parts {
    pub(super) fn store(&self) -> Store {
        self.store.clone().expect("the rig has a store")
    }
}

type Program = Arc<dyn Fn(Parts) -> Result<Add, BoxError> + Send + Sync>;

#[derive(Clone, Copy)]
pub(super) struct Size {
    pub(super) hosts: u32,
    pub(super) voters: u64,
    pub(super) has_store: bool,
}

impl Size {
    /// Hosts without a store, of which the first is the only voter.
    pub(super) const fn plain(hosts: u32) -> Self {
        Self { hosts, voters: 1, has_store: false }
    }

    /// Hosts with a replica each, of which up to three are voters.
    pub(super) fn with_store(hosts: u32) -> Self {
        Self { hosts, voters: hosts.min(3).into(), has_store: true }
    }
}

pub(super) struct Rig {
    world: World,
    hosts: u32,
    handles: Handles<(Parts, Add)>,
    program: Arc<Mutex<Program>>,
}

impl Rig {
    /// Starts `program` on each host, and waits until the slots are spread.
    pub(super) async fn new(
        world: &World,
        size: Size,
        program: impl Fn(Parts) -> Result<Add, BoxError> + Send + Sync + 'static,
    ) -> Self {
        let program = Arc::new(Mutex::new(Arc::new(program) as Program));
        let (own_world, own_program) = (world.clone(), program.clone());
        let boot = move |node: Node| {
            let program = own_program.lock().expect("whole").clone();
            let disk = own_world.disk_of(&node);
            async move {
                let mut store = None;
                if size.has_store {
                    let extension = StoreExtension::new(RedbStorage::open_simulated(&disk, "s")?);
                    let extension = extension.replicas_at_least(size.hosts as usize);
                    // Only a load may repair a replica that has missed a checkpoint.
                    let extension = extension.exchange_interval(secs(3_600));
                    store = Some(node.add_extension(extension).await?);
                }
                let leases = node.add_extension(Leases::voters(1..=size.voters)).await?;
                let slots = leases.spread("counters", SLOTS)?;
                let parts = Parts { runtime: node.runtime(), leases, slots, store };
                Ok::<_, BoxError>((parts.clone(), program(parts)?))
            }
        };
        let (_, handles) = world.cluster_of(size.hosts as usize, boot).await;
        world.run_for(secs(7)).await;
        Self { world: world.clone(), hosts: size.hosts, handles, program }
    }

    /// Gives `program` to the nodes that start from now on.
    pub(super) fn install(
        &self,
        program: impl Fn(Parts) -> Result<Add, BoxError> + Send + Sync + 'static,
    ) {
        *self.program.lock().expect("whole") = Arc::new(program);
    }

    pub(super) fn parts(&self, host: u32) -> Parts {
        self.handles.get(host).expect("it runs").0
    }

    fn running(&self) -> impl Iterator<Item = (u32, (Parts, Add))> {
        (0..self.hosts).filter_map(|host| Some((host, self.handles.get(host)?)))
    }

    /// Returns a key of `slot`.
    pub(super) fn key_of(&self, slot: u32) -> String {
        let (_, (parts, _)) = self.running().next().expect("a host runs");
        let mut keys = (0..KEYS).map(|key| key.to_string());
        keys.find(|key| parts.slots.slot_of(key) == slot).expect("each slot has keys")
    }

    /// Returns the host that holds the slot of `key`.
    pub(super) fn holder(&self, key: &str) -> Option<u32> {
        self.running().find(|(_, (parts, _))| parts.slots.check(key).is_ok()).map(|(host, _)| host)
    }

    /// Returns a key whose slot `host` holds.
    pub(super) fn key_on(&self, host: u32) -> String {
        let mut keys = (0..SLOTS).map(|slot| self.key_of(slot));
        keys.find(|key| self.holder(key) == Some(host)).expect("the host has a slot")
    }

    /// Adds to the counter of `key`, if some node serves it now.
    pub(super) fn try_add(&self, key: &str, amount: u64) -> Option<u64> {
        self.running().find_map(|(_, (_, add))| add(key, amount).ok())
    }

    /// Waits until some node serves `key`, and adds to its counter.
    pub(super) async fn add(&self, key: &str, amount: u64) -> u64 {
        for _ in 0..600 {
            if let Some(sum) = self.try_add(key, amount) {
                return sum;
            }
            self.world.run_for(millis(50)).await;
        }
        panic!("no node serves the key {key}");
    }

    /// Adds `amount` to all counters, and returns how many of them then are `sum`.
    pub(super) async fn count_at(&self, amount: u64, sum: u64) -> usize {
        let mut count = 0;
        for key in 0..KEYS {
            count += usize::from(self.add(&key.to_string(), amount).await == sum);
        }
        count
    }

    /// Lets `hosts` leave at once, and waits until their processes have ended.
    pub(super) async fn stop(&self, hosts: &[u32]) {
        for host in hosts {
            self.world.now_goes_wrong().leave(*host);
        }
        while hosts.iter().any(|host| self.world.node(*host).is_some()) {
            self.world.run_for(millis(50)).await;
        }
    }

    /// Kills `host`, and starts it again.
    pub(super) async fn crash(&self, host: u32) {
        self.world.now_goes_wrong().kill(host);
        self.world.run_for(millis(10)).await;
        self.start(host).await;
    }

    pub(super) async fn start(&self, host: u32) {
        self.handles.start(host).await;
    }

    /// Replaces the node on `host` as a rollout does, and waits until it has its slots again.
    pub(super) async fn roll(&self, host: u32) {
        self.stop(&[host]).await;
        self.start(host).await;
        self.world.run_for(secs(7)).await;
        self.key_on(host);
    }
}
