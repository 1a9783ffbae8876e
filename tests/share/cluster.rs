//! An encrypted cluster in which every process runs the registry and the topics.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use chinwag::cluster::{OnRuntime, WeakNode};
use chinwag::{Builder, Config, Node, NodeId};
use chinwag_share::{Registry, RegistryExtension, Topics, TopicsExtension};
use chinwag_sim::{World, millis, secs};
use chinwag_tests::keys::secret;

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("nobody has panicked")
}

/// The handles of one process.
#[derive(Clone)]
pub(crate) struct Process {
    pub(crate) node: WeakNode,
    pub(crate) registry: Registry,
    pub(crate) topics: Topics,
}

#[derive(Clone)]
pub(crate) struct Cluster {
    pub(crate) world: World,
    pub(crate) hosts: u32,
    processes: Arc<Mutex<BTreeMap<NodeId, Process>>>,
    /// The secret that a process starts with, and another that it accepts.
    secrets: Arc<Mutex<(u8, Option<u8>)>>,
}

impl Cluster {
    /// Starts the nodes, and waits until their streams are open.
    pub(crate) async fn start(world: &World, hosts: u32) -> Self {
        Self::running(world, hosts, TopicsExtension::new(), |_| {}).await
    }

    /// Like `start`, with `settings` for the topics and a `program` that each process runs.
    pub(crate) async fn running(
        world: &World,
        hosts: u32,
        settings: TopicsExtension,
        program: impl Fn(&Process) + Send + Sync + 'static,
    ) -> Self {
        let (processes, secrets) = Default::default();
        let cluster = Self { world: world.clone(), hosts, processes, secrets };
        let (processes, secrets) = (cluster.processes.clone(), cluster.secrets.clone());
        let configure = move |builder: Builder<OnRuntime>, _| {
            let (used, accepted) = *lock(&secrets);
            accepted
                .map(secret)
                .into_iter()
                .fold(builder.secret(secret(used)), Builder::also_accept)
        };
        let program = Arc::new(program);
        let boot = move |node: &Node| {
            let (own, processes, program) = (node.clone(), processes.clone(), program.clone());
            node.spawn(async move {
                let registry = own.add_extension(RegistryExtension::new()).await;
                let topics = own.add_extension(settings.queue_len_max(256 << 10));
                let (Ok(registry), Ok(topics)) = (registry, topics.await) else {
                    return assert!(own.is_leaving(), "the extensions start");
                };
                let process = Process { node: own.downgrade(), registry, topics };
                program(&process);
                lock(&processes).insert(own.id(), process);
            });
            Ok::<(), String>(())
        };
        world.cluster_with(hosts as usize, Config::lan(), configure, boot).await;
        world.run_for(secs(2)).await;
        cluster
    }

    pub(crate) fn node(&self, host: u32) -> Node {
        self.world.node(host).expect("it runs")
    }

    /// Returns the last process that has started on `host`.
    pub(crate) fn at(&self, host: u32) -> Process {
        lock(&self.processes)[&NodeId::new(u64::from(host) + 1)].clone()
    }

    /// Changes the secret of all nodes, one after another and up to `pause` apart.
    pub(crate) async fn rotate_key(&self, pause: Duration) {
        let old = lock(&self.secrets).0;
        let new = old + 1;
        for secrets in [(old, Some(new)), (new, Some(old)), (new, None)] {
            *lock(&self.secrets) = secrets;
            for host in 0..self.hosts {
                self.world.run_for(pause * self.world.choose(5) / 4).await;
                let Some(node) = self.world.node(host) else { continue };
                let keys = node.security().expect("encrypted");
                let id = keys.install(&secret(new)).expect("there is room");
                if secrets.0 == new {
                    keys.use_key(id).expect("installed");
                }
                // `remove` fails while a member in the view uses the key, which faults can cause.
                let unused =
                    keys.keys().into_iter().filter(|key| *key != id && secrets.1.is_none());
                unused.for_each(|key| _ = keys.remove(key));
            }
            self.world.run_for(secs(1)).await;
        }
    }

    /// Lets each node leave and start again, one after another.
    pub(crate) async fn restart_all(&self) {
        for host in 0..self.hosts {
            let away = millis(u64::from(300 + self.world.choose(1_500)));
            self.world.now_goes_wrong().lasting(away).leave(host);
            self.world.run_for(secs(4)).await;
        }
    }
}
