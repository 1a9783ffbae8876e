//! [`Deployment`]: processes that keep slots under `Node::run`, so that a test sees how they exit.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chinwag_leases::{BoxError, Leases, Slots};
use chinwag_sim::{Handles, Process, Supervisor, World, millis, secs};
use chinwag_store::{MemoryStorage, RedbStorage, Store, StoreExtension};
use chinwag_tests::wait::until;
use chinwag_tokio::Node;

use super::rig::Add;

/// The storage of each node's replica.
#[derive(Clone, Copy)]
pub(super) enum Replicas {
    None,
    InMemory,
    OnDisk,
}

/// The node and the extensions that a program gets.
#[derive(Clone)]
pub(super) struct Host {
    pub(super) node: Node,
    pub(super) leases: Leases,
    store: Option<Store>,
}

impl Host {
    pub(super) fn store(&self) -> Store {
        self.store.clone().expect("the deployment has a store")
    }

    pub(super) fn spread(&self, count: u32) -> Result<Slots, BoxError> {
        Ok(self.leases.spread("counters", count)?)
    }
}

type Program<T> = Arc<dyn Fn(&Host) -> Result<T, BoxError> + Send + Sync>;

/// The result of each host's latest `run`.
type Exits = BTreeMap<u32, Result<(), String>>;

/// Hosts that run a program which returns a `T`. The first three are the voters.
pub(super) struct Deployment<T> {
    world: World,
    hosts: u32,
    handles: Handles<(Host, T)>,
    program: Arc<Mutex<Program<T>>>,
    exits: Arc<Mutex<Exits>>,
}

impl<T: Clone + Send + Sync + 'static> Deployment<T> {
    /// Starts `program` on each host, and waits until the slots are spread.
    pub(super) async fn new(
        world: &World,
        (hosts, replicas): (u32, Replicas),
        program: impl Fn(&Host) -> Result<T, BoxError> + Send + Sync + 'static,
    ) -> Self {
        let program = Arc::new(Mutex::new(Arc::new(program) as Program<T>));
        let exits = Arc::new(Mutex::new(BTreeMap::new()));

        let own_program = program.clone();
        let own_exits = exits.clone();
        let main = move |process: Process<(Host, T)>| {
            let program = own_program.lock().expect("whole").clone();
            let exits = own_exits.clone();
            async move {
                let exit = run(&process, (hosts, replicas), program).await;
                exits
                    .lock()
                    .expect("whole")
                    .insert(process.host(), exit.map_err(|e| e.to_string()));
                Ok::<_, String>(())
            }
        };

        let handles = world.processes(hosts as usize, Supervisor::default(), main).await;
        world.run_for(secs(9)).await;
        Self { world: world.clone(), hosts, handles, program, exits }
    }

    /// Gives `program` to the processes that start from now on.
    pub(super) fn install(
        &self,
        program: impl Fn(&Host) -> Result<T, BoxError> + Send + Sync + 'static,
    ) {
        *self.program.lock().expect("whole") = Arc::new(program);
    }

    pub(super) fn host(&self, host: u32) -> Host {
        self.handles.get(host).expect("it runs").0
    }

    /// Returns the value of the program on `host`.
    pub(super) fn on(&self, host: u32) -> T {
        self.handles.get(host).expect("it runs").1
    }

    /// Returns the values of the running programs.
    pub(super) fn running(&self) -> Vec<T> {
        (0..self.hosts).filter_map(|host| Some(self.handles.get(host)?.1)).collect()
    }

    pub(super) fn metric(&self, host: u32, name: &str) -> u64 {
        self.host(host).node.stats().extension(name).unwrap_or(0)
    }

    pub(super) fn held(&self, host: u32) -> u64 {
        self.metric(host, "chinwag_leases_held")
    }

    /// Returns the reason why `host` is unready, if it is.
    pub(super) fn unready(&self, host: u32) -> Option<String> {
        let readiness = self.host(host).node.readiness();
        (!readiness.is_ready()).then(|| readiness.to_string())
    }

    /// Terminates `hosts`, each `skew` after the one before. Returns the errors of their `run`.
    pub(super) async fn stop(&self, hosts: &[u32], skew: Duration) -> Vec<String> {
        self.exits.lock().expect("whole").clear();
        for (place, host) in (0..).zip(hosts) {
            self.world.at(self.world.now() + skew * place).leave(*host);
        }

        let deadline = self.world.now() + secs(120);
        let have_ended = async || self.exits.lock().expect("whole").len() == hosts.len();
        until(&self.world, deadline, millis(10), "the processes have ended", have_ended).await;
        self.world.run_for(millis(10)).await;
        self.exits.lock().expect("whole").values().filter_map(|exit| exit.clone().err()).collect()
    }

    pub(super) async fn start(&self, hosts: &[u32]) {
        for host in hosts {
            self.handles.start(*host).await;
        }
    }

    /// Replaces the process on `host` as a rollout does, and gives it time to get its slots again.
    pub(super) async fn roll(&self, host: u32) {
        assert_eq!(self.stop(&[host], Duration::ZERO).await, [""; 0]);
        self.start(&[host]).await;
        self.world.run_for(secs(8)).await;
    }

    /// Returns one key of each of the `count` slots, in the order of the slots.
    pub(super) fn keys(&self, count: u32) -> Vec<String> {
        let slots = self.host(0).leases.observe("keys", count).expect("a valid count");
        let mut keys = BTreeMap::new();
        for key in (0_u32..).map(|key| key.to_string()) {
            keys.entry(slots.slot_of(&key)).or_insert(key);
            if keys.len() == count as usize {
                break;
            }
        }
        keys.into_values().collect()
    }
}

impl Deployment<Add> {
    /// Adds `amount` to the counter of each of `keys`. Returns the sums of those that are served.
    pub(super) fn add(&self, keys: &[String], amount: u64) -> Vec<u64> {
        let adders = self.running();
        keys.iter().filter_map(|key| adders.iter().find_map(|add| add(key, amount).ok())).collect()
    }

    /// Waits until all `keys` are served, and returns the time that this has taken.
    pub(super) async fn until_served(&self, keys: &[String]) -> Duration {
        let began = self.world.now();
        let are_served = async || self.add(keys, 0).len() == keys.len();
        until(&self.world, began + secs(60), millis(200), "all are served", are_served).await;
        self.world.now() - began
    }

    /// Waits until all `keys` are served, adds `amount` to each, and counts those that then are
    /// `sum`.
    pub(super) async fn count_at(&self, keys: &[String], amount: u64, sum: u64) -> usize {
        self.until_served(keys).await;
        self.add(keys, amount).into_iter().filter(|found| *found == sum).count()
    }
}

/// The life of one process.
async fn run<T: Clone + Send + Sync + 'static>(
    process: &Process<(Host, T)>,
    (hosts, replicas): (u32, Replicas),
    program: Program<T>,
) -> Result<(), BoxError> {
    let builder = Node::builder(u64::from(process.host()) + 1, "0.0.0.0:7000".parse()?);
    let seeds = (0..hosts).map(|host| format!("node{host}:7000"));
    let node = builder.cluster("slots").seeds(seeds).start().await?;

    let set_up = async {
        let extension = match replicas {
            Replicas::None => None,
            Replicas::InMemory => Some(StoreExtension::new(MemoryStorage::new())),
            Replicas::OnDisk => {
                Some(StoreExtension::new(RedbStorage::open_simulated(&process.disk(), "store")?))
            }
        };
        let mut store = None;
        if let Some(extension) = extension {
            let replicas = hosts.min(3) as usize;
            store = Some(node.add_extension(extension.replicas_at_least(replicas)).await?);
        }

        let leases = node.add_extension(Leases::voters(1..=u64::from(hosts.min(3)))).await?;
        let host = Host { node: node.clone(), leases, store };
        let value = program(&host)?;
        process.ready((host, value.clone()));
        Ok(value)
    };
    Ok(node.run(set_up, process.terminated()).await?)
}
