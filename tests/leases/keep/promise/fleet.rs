//! [`Fleet`]: the processes of the program, which a story starts and stops.

use std::future::ready;
use std::sync::{Arc, Mutex};

use chinwag::monitoring::Condition;
use chinwag_leases::{BoxError, Leases, Loading, Slots};
use chinwag_sim::{Handles, Process, Supervisor, World, millis, secs};
use chinwag_store::{RedbStorage, Store, StoreExtension};
use chinwag_tests::wait::until;
use chinwag_tokio::Node;

use super::super::table::Table;
use super::releases::{Faulty, First, Release, Renamed, State};
use super::workload::{Recorded, Workload, key_of};
use super::{HOSTS, SLOTS};

/// The place of the checkpoints.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Place {
    Table,
    Store,
    Nowhere,
}

/// The settings that all processes of one run have.
#[derive(Clone)]
pub(super) struct Settings {
    pub(super) place: Place,
    pub(super) table: Table,
    /// The number of voters of the leases. They are on the first hosts.
    pub(super) voters: u32,
    pub(super) workload: Workload,
}

/// The story's handle of a process that has finished its set-up.
#[derive(Clone)]
pub(super) struct Running {
    node: Node,
    pub(super) release: Release,
    /// A condition that the slots need.
    pub(super) condition: Condition,
    slots: Slots,
    /// The error of the process's `run`, once that has failed.
    failure: Arc<Mutex<Option<String>>>,
}

pub(super) struct Fleet {
    world: World,
    handles: Handles<Running>,
    release: Arc<Mutex<Release>>,
}

impl Fleet {
    pub(super) async fn start_all(world: &World, settings: Settings) -> Self {
        let release = Arc::new(Mutex::new(Release::First));
        let installed = release.clone();
        let main =
            move |process| main(process, settings.clone(), *installed.lock().expect("whole"));
        let handles = world.processes(HOSTS as usize, Supervisor::default(), main).await;
        Self { world: world.clone(), handles, release }
    }

    /// Gives `release` to the processes that start from now on.
    pub(super) fn install(&self, release: Release) {
        *self.release.lock().expect("whole") = release;
    }

    pub(super) fn on(&self, host: u32) -> Option<Running> {
        self.handles.get(host)
    }

    pub(super) fn is_ready(&self, host: u32) -> bool {
        self.on(host).is_some_and(|running| running.node.readiness().is_ready())
    }

    pub(super) fn holds(&self, host: u32, slot: u32) -> bool {
        self.on(host).is_some_and(|Running { slots, .. }| slots.check(key_of(&slots, slot)).is_ok())
    }

    /// Starts a process on `host`, unless one runs.
    pub(super) async fn start(&self, host: u32) {
        self.handles.start(host).await;
    }

    /// Terminates the process on `host`, if one runs. Returns the error of its `run`, if any.
    pub(super) async fn stop(&self, host: u32) -> Option<String> {
        let failure = self.on(host)?.failure;
        self.world.now_goes_wrong().leave(host);

        // A process that has crashed meanwhile may already have a successor.
        let is_it = |running: Running| Arc::ptr_eq(&running.failure, &failure);
        let has_ended = async || !self.on(host).is_some_and(is_it);
        let deadline = self.world.now() + secs(90);
        until(&self.world, deadline, millis(10), "the process has ended", has_ended).await;
        failure.lock().expect("whole").take()
    }
}

/// The life of one process.
async fn main(
    process: Process<Running>,
    settings: Settings,
    release: Release,
) -> Result<(), BoxError> {
    let host = process.host();
    let builder = Node::builder(u64::from(host) + 1, "0.0.0.0:7000".parse()?);
    let seeds = (0..HOSTS).map(|host| format!("node{host}:7000"));
    let node = builder.cluster("promise").seeds(seeds).start().await?;
    let failure = Arc::new(Mutex::new(None));

    let set_up = async {
        let mut store = None;
        if settings.place == Place::Store {
            let storage = RedbStorage::open_simulated(&process.disk(), "store")?;
            let extension = StoreExtension::new(storage).replicas_at_least(HOSTS as usize);
            store = Some(node.add_extension(extension).await?);
        }

        let condition = node.condition("database");
        condition.set_ready();
        let leases = node.add_extension(Leases::voters(1..=u64::from(settings.voters))).await?;
        let slots = leases.spread("tallies", SLOTS)?.needs(["database"])?;
        let keep = match release {
            Release::First => keep::<First>,
            Release::Renamed => keep::<Renamed>,
            Release::Faulty => keep::<Faulty>,
        };
        keep((host, &node), slots.clone(), store, &settings)?;

        let failure = failure.clone();
        process.ready(Running { node: node.clone(), release, condition, slots, failure });
        Ok::<_, BoxError>(())
    };

    let exit = node.run(set_up, process.terminated()).await;
    *failure.lock().expect("whole") = exit.err().map(|error| error.to_string());
    Ok(())
}

/// Keeps `slots` with states of the type `S`, and starts the workload.
fn keep<S: State>(
    (host, node): (u32, &Node),
    slots: Slots,
    store: Option<Store>,
    Settings { place, table, workload, .. }: &Settings,
) -> Result<(), BoxError> {
    let load = |slot: Loading| ready(S::load(&slot));
    let interval = [secs(1), secs(5)][node.runtime().rng().index(2)];
    let ledger = workload.ledger.clone();
    let kept = if let Some(checkpoints) = store {
        slots.keep_with_checkpoints(Recorded { checkpoints, ledger, host }, interval, load)?
    } else if *place == Place::Table {
        let checkpoints = table.clone();
        slots.keep_with_checkpoints(Recorded { checkpoints, ledger, host }, interval, load)?
    } else {
        slots.keep(load)?
    };

    workload.spawn((host, &node.runtime()), &kept, *place != Place::Nowhere);
    Ok(())
}
