//! [`Cluster`]: three nodes with Raft, the store and leases, and a service in front of them.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
use std::time::Duration;

use chinwag::{Balanced, Consistency, Guest, Node, NodeRuntime, Status, service};
use chinwag_leases::Leases;
use chinwag_openraft::{RedbLog, Replicated, Settings};
use chinwag_sim::fault::DiskFault;
use chinwag_sim::{World, millis, secs};
use chinwag_store::{Keyspace, RedbStorage, StoreExtension};
use chinwag_tests::timed_disk::{Commits, Speed, TimedDisk};

use super::plan::{GivingUp, Part, Plan, Pressure, Route};
use crate::group::{FILE, VOTERS};
use crate::machine::{Command, Map, put};

/// The time of one disk operation, with which `Command::Work` blocks its process.
const WORK_UNIT: Duration = millis(1);
const KEYS_PER_WRITE: u32 = 4;
const SLOTS: u32 = 6;
/// The timeout of a call that its caller cancels instead.
const LONG: Duration = secs(60);

struct Front {
    plan: Plan,
    raft: Replicated<Map>,
    keyspace: Keyspace,
    disk: Arc<TimedDisk>,
}

#[service(name = "front")]
impl Front {
    #[method(name = "write", needs = ["raft map", "store"])]
    async fn write(&self, number: u32) -> Result<(), Status> {
        self.write_within(number, LONG).await
    }
}

impl Front {
    async fn write_within(&self, number: u32, timeout: Duration) -> Result<(), Status> {
        if self.plan.part == Part::Store {
            let first = number % 50 * KEYS_PER_WRITE;
            let values =
                (first..first + KEYS_PER_WRITE).map(|key| (u64::from(key), vec![0; 1_000]));
            let written = self.keyspace.put_many(values, Consistency::Quorum).await;
            return written.map(drop).map_err(Status::from_error);
        }
        let command = match self.plan.pressure {
            Pressure::SlowSyncs(_) => put("a", "1"),
            _ => Command::Work(1_000 / self.plan.rate),
        };
        self.raft.timeout(timeout).write(command).await.map(drop)
    }
}

/// The numbers of leases that have begun and ended on all nodes.
#[derive(Default)]
struct LeaseCounts {
    begun: AtomicU32,
    ended: AtomicU32,
}

pub(super) struct Cluster {
    world: World,
    plan: Plan,
    pub(super) nodes: Vec<Node>,
    fronts: Vec<Arc<Front>>,
    guest: Guest,
    balanced: Balanced<Front>,
    leases: Arc<LeaseCounts>,
}

impl Cluster {
    pub(super) async fn start(world: &World, plan: Plan) -> Self {
        world.spare_hosts(1);
        let leases = Arc::<LeaseCounts>::default();
        let own_world = world.clone();
        let own_leases = leases.clone();
        let boot = move |node| boot(own_world.clone(), node, plan, own_leases.clone());
        let (nodes, fronts) = world.cluster_of(3, boot).await;
        for node in &nodes {
            node.ready(secs(30)).await.expect("the cluster forms");
        }
        world.run_for(secs(10)).await;
        let held = leases.begun.load(SeqCst) - leases.ended.swap(0, SeqCst);
        assert_eq!(held, SLOTS);
        let guest = Guest::builder([nodes[0].advertised_addr().to_string()]);
        let guest = guest.connect_on(world.runtime(3)).await.expect("it connects");
        let fronts = (0..3).map(|host| fronts.get(host).expect("it runs")).collect();
        let balanced = guest.balanced();
        Self { world: world.clone(), plan, nodes, fronts, guest, balanced, leases }
    }

    /// Gives the part its capacity, or makes all disks slow for the time of the pressure.
    pub(super) async fn slow_down(&self) {
        for (host, front) in (0..).zip(&self.fronts) {
            let now = self.world.now_goes_wrong();
            match (self.plan.pressure, self.plan.part) {
                (Pressure::SlowSyncs(time), _) => {
                    now.lasting(self.plan.duration()).disk(host, DiskFault::SlowSyncs(time));
                }
                (_, Part::Raft | Part::Shard) => now.disk(host, DiskFault::Slow(WORK_UNIT)),
                (_, Part::Store) => {
                    let keys = self.plan.rate * KEYS_PER_WRITE;
                    front.disk.set_speed(Speed::keys_per_second(keys, Commits::Grouped));
                }
            }
        }
        self.world.run_for(millis(1)).await;
    }

    /// Makes the write with this number, and gives up after `patience`.
    pub(super) async fn write(&self, number: u32, patience: Duration) -> Result<(), String> {
        let timeout = match self.plan.giving_up {
            GivingUp::ByDeadline => patience,
            GivingUp::ByCancelling => LONG,
        };
        let host = match self.plan.route {
            Route::Node(host) => host as usize,
            Route::AllNodes => number as usize % 3,
            Route::Service => {
                let client = FrontClient(self.balanced.clone().timeout(timeout));
                let write = async move { client.write(number).await.map(drop) };
                return run(&self.guest.runtime(), patience, write).await;
            }
        };
        let front = self.fronts[host].clone();
        let write = async move { front.write_within(number, timeout).await };
        run(&self.nodes[host].runtime(), patience, write).await
    }

    pub(super) fn lost_leases(&self) -> u32 {
        self.leases.ended.load(SeqCst)
    }
}

/// Runs `write` in the process of `runtime`, and cancels it after `patience`.
async fn run(
    runtime: &NodeRuntime,
    patience: Duration,
    write: impl Future<Output = Result<(), Status>> + Send + 'static,
) -> Result<(), String> {
    let ended = runtime.spawn(runtime.timeout(patience, write)).await.expect("the process runs");
    ended.map_err(|_| "the caller has given up")?.map_err(|status| status.to_string())
}

async fn boot(
    world: World,
    node: Node,
    plan: Plan,
    counts: Arc<LeaseCounts>,
) -> Result<Arc<Front>, Box<dyn std::error::Error + Send + Sync>> {
    let files = world.disk_of(&node);
    let disk = Arc::<TimedDisk>::default();
    let store = match plan.pressure {
        Pressure::SlowSyncs(_) => {
            StoreExtension::new(RedbStorage::open_simulated(&files, "store")?)
        }
        _ => StoreExtension::new(disk.clone()),
    };
    let keyspace = node.add_extension(store.replicas_at_least(3)).await?.keyspace("k")?;

    let log = RedbLog::open_simulated(&files, FILE)?;
    let voters = plan.voters.iter().copied();
    let mut raft =
        Replicated::start(&node, voters.clone(), log, Map::working_on(files.clone())).await?;
    if plan.part == Part::Shard {
        let log = RedbLog::open_simulated(&files, "shard")?;
        let settings = Settings::default().shard(1);
        raft = Replicated::start_with(&node, voters, log, Map::working_on(files), settings).await?;
    }

    let slots = node.add_extension(Leases::voters(VOTERS)).await?.spread("slots", SLOTS)?;
    node.spawn(async move {
        while let Some(lease) = slots.next().await {
            counts.begun.fetch_add(1, SeqCst);
            let counts = counts.clone();
            NodeRuntime::current().spawn(async move {
                lease.ending().await;
                counts.ended.fetch_add(1, SeqCst);
            });
        }
    });

    let front = Arc::new(Front { plan, raft, keyspace, disk });
    node.add_service(front.clone())?;
    Ok(front)
}
