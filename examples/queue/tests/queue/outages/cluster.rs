//! [`Cluster`]: simulated processes of the queue, with a manager that restarts those that fail.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use chinwag::extension::NodeExt;
use chinwag::raft::RedbLog;
use chinwag::sim::{Handles, World, millis, secs};
use chinwag::store::RedbStorage;
use chinwag::{Balanced, Client, Guest, Node};
use chinwag_tests::keys;
use chinwag_tests::programs::programs;
use futures_lite::future::or;
use futures_util::future::join_all;
use queue::{Error, NodeSettings, Queue, QueueClient};
use tokio::sync::Notify;

/// The name of Raft's condition and part.
pub(super) const RAFT: &str = "raft queue.jobs";
/// The time after which a caller gives up.
pub(super) const CALL_TIMEOUT: Duration = secs(5);
/// The time for which a process manager waits for a leave, as in `deploy/`.
const GRACE_PERIOD: Duration = secs(45);
const RESTART_DELAY: Duration = secs(2);
const POLL_INTERVAL: Duration = millis(250);

/// Indices of hosts.
pub(super) type Hosts = BTreeSet<u32>;

/// A cluster whose hosts 0 to 2 vote, and a guest that calls it.
pub(super) struct Cluster {
    pub(super) world: World,
    /// The number of nodes at the start, which is also the index of a spare host.
    pub(super) count: u32,
    pub(super) guest: Guest,
    /// The host that leads Raft at the start.
    pub(super) leader: u32,
    /// One of the other voters.
    pub(super) follower: u32,
    processes: Handles<Arc<Process>>,
    disks: Arc<Mutex<BTreeMap<u32, DiskState>>>,
}

/// The progress of one process.
#[derive(Default)]
struct Process {
    node: OnceLock<Node>,
    /// Set once the node has been ready.
    queue: OnceLock<Arc<Queue>>,
    /// The error with which `main` would end.
    error: OnceLock<Error>,
    /// Set when the process is told to end.
    stopping: OnceLock<()>,
    stop_signal: Notify,
}

/// The disk that the next process of a host finds.
#[derive(Clone, Copy, Default)]
struct DiskState {
    /// Part of the files' names, so that even a failing disk can be emptied.
    times_emptied: u32,
}

impl Process {
    /// Does on a simulated host what `main` does on a real one.
    async fn start(
        self: Arc<Self>,
        world: World,
        host: u32,
        state: DiskState,
    ) -> Result<(), Error> {
        let settings = NodeSettings {
            id: id_of(host),
            listen: "0.0.0.0:7000".parse()?,
            seeds: "queue:7000".into(),
            secret: keys::secret(1),
        };
        let node = queue::start_node(settings).await?;
        _ = self.node.set(node.clone().into());
        let disk = world.disk(host);
        world.runtime(host).spawn(Box::pin(async move {
            let set_up = async {
                let path = |name| format!("{name}.{}", state.times_emptied);
                let storage = RedbStorage::open_simulated(&disk, path("limits"))?;
                let log = RedbLog::open_simulated(&disk, path("jobs"))?;
                _ = self.queue.set(Queue::set_up(&node, log, storage).await?);
                Ok(())
            };
            if let Err(error) = node.run(set_up, self.stop_signal.notified()).await {
                assert!(!error.to_string().contains("it panicked"), "{error}");
                _ = self.error.set(error.into());
            }
        }));
        Ok(())
    }
}

impl Cluster {
    pub(super) async fn start(world: &World, count: u32) -> Self {
        world.spare_hosts(2);
        world.name("queue", 0..count);
        let disks = Arc::new(Mutex::new(BTreeMap::from([(count, DiskState::default())])));
        let own_world = world.clone();
        let own_disks = disks.clone();
        let program = move |host| {
            let mut disks = own_disks.lock().expect("no panic");
            let disk = disks.entry(host).or_default();
            let process = Arc::new(Process::default());
            let starting = process.clone().start(own_world.clone(), host, *disk);
            async move {
                if let Err(error) = starting.await {
                    _ = process.error.set(error);
                }
                Ok::<_, Error>(process)
            }
        };
        let processes = programs(world, count as usize, program).await;
        let node = |host| world.node(host).expect("it runs");
        world.run_for(POLL_INTERVAL).await; // the set-ups add their conditions
        for host in 0..count {
            node(host).ready(secs(60)).await.expect("nothing has failed yet");
        }
        world.run_for(secs(5)).await;
        let guest = Guest::builder(["queue:7000"]).cluster("queue").secret(keys::secret(1));
        let guest = guest.connect_on(world.runtime(count + 1)).await.expect("it connects");
        let leader = (0..3).find(|host| leads(&node(*host))).expect("a leader");
        let follower = (leader + 1 + world.choose(2)) % 3;
        Self { world: world.clone(), count, guest, leader, follower, processes, disks }
    }

    /// Returns all hosts that can run a node.
    pub(super) fn hosts(&self) -> impl Iterator<Item = u32> + use<> {
        0..=self.count
    }

    pub(super) fn node(&self, host: u32) -> Node {
        self.world.node(host).expect("it runs")
    }

    /// Returns the queue of `host`, if its process has been ready and is not ending.
    pub(super) fn queue(&self, host: u32) -> Option<Arc<Queue>> {
        let process = self.processes.get(host)?;
        if process.stopping.get().is_some() || process.node.get()?.is_leaving() {
            return None;
        }
        process.queue.get().cloned()
    }

    pub(super) fn balanced(&self) -> QueueClient<Balanced<Queue>> {
        QueueClient(self.guest.balanced().timeout(CALL_TIMEOUT))
    }

    pub(super) fn client(&self, host: u32) -> QueueClient<Client<Queue>> {
        QueueClient(self.guest.client(id_of(host)).timeout(CALL_TIMEOUT))
    }

    /// Runs `story`, and meanwhile restarts each process that ends with an error.
    pub(super) async fn supervised(&self, story: impl Future<Output = ()>) {
        let supervise = async |host| {
            loop {
                self.world.run_for(POLL_INTERVAL).await;
                let Some(process) = self.processes.get(host) else { continue };
                let (Some(error), None) = (process.error.get(), process.stopping.get()) else {
                    continue;
                };
                self.world.note(&format!("host {host} ends: {error}"));
                self.stop(host).await;
                self.world.run_for(RESTART_DELAY).await;
                // Otherwise a fault has ended the process, or the operator has replaced it.
                if self.processes.get(host).is_some_and(|it| Arc::ptr_eq(&it, &process)) {
                    drop(process);
                    self.restart(host).await;
                }
            }
        };
        or(story, async { _ = join_all(self.hosts().map(supervise)).await }).await;
    }

    /// Ends the node of `host`, as SIGTERM does.
    pub(super) async fn stop(&self, host: u32) {
        let Some(process) = self.processes.get(host) else { return };
        _ = process.stopping.set(());
        process.stop_signal.notify_one();
        let Some(node) = process.node.get() else { return };
        let leave = async {
            _ = node.leave().await;
            node.shutdown().await;
        };
        self.within(GRACE_PERIOD, leave).await;
    }

    /// Starts a process on `host`, in place of any that runs there.
    pub(super) async fn restart(&self, host: u32) {
        self.processes.restart(host).await;
    }

    pub(super) fn has_process(&self, host: u32) -> bool {
        self.processes.get(host).is_some()
    }

    /// Makes the next process of `host` start without files.
    pub(super) fn empty_disk(&self, host: u32) {
        self.disks.lock().expect("no panic").entry(host).or_default().times_emptied += 1;
    }

    /// Awaits `work` for at most `time`, by a clock that no fault stops.
    pub(super) async fn within<T>(
        &self,
        time: Duration,
        work: impl Future<Output = T>,
    ) -> Option<T> {
        let give_up = async {
            self.world.run_for(time).await;
            None
        };
        or(async { Some(work.await) }, give_up).await
    }

    pub(super) async fn until(&self, is_so: impl Fn() -> bool) {
        while !is_so() {
            self.world.run_for(POLL_INTERVAL).await;
        }
    }

    /// Describes the readiness and the voters of every node, for the message of a failure.
    pub(super) fn describe(&self) -> String {
        let mut text = String::new();
        for host in self.hosts() {
            let Some(node) = self.world.node(host) else { continue };
            text += &format!("\nhost {host}: {}", node.readiness());
            for (name, part) in node.parts().all() {
                let Some(status) = part.status() else { continue };
                text += &format!("\n  {name}: {:?}, missing {:?}", status.voters, status.missing);
                text.extend(status.leader.map(|id| format!(", leader {id}")));
            }
        }
        text
    }
}

pub(super) fn id_of(host: u32) -> u64 {
    u64::from(host) + 1
}

pub(crate) fn leads(node: &Node) -> bool {
    let metrics = node.stats().extensions;
    metrics.iter().any(|it| it.name == "chinwag_raft_replicas_leading" && it.value == 1)
}
