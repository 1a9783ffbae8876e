//! [`Fleet`]: four hosts that run the ledger, and an operator's actions on them.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use chinwag::{Node, Status};
use chinwag_openraft::{Once, RedbLog, ReplicaError, Replicated, Report, Sessions, Settings};
use chinwag_sim::{Handles, World, millis, secs};

use crate::group::{FILE, VOTERS, host, load_slowly};
use crate::ledger::{Ledger, New, Old, Oracle, Version};

pub(crate) const HOSTS: u32 = 4;

pub(crate) type Group<V> = Sessions<Ledger<V>>;

/// The handle of a process, which runs one of the two versions.
#[derive(Clone)]
pub(crate) enum Handle {
    Old(Group<Old>),
    New(Group<New>),
}

/// Evaluates an expression for the group in a [`Handle`], whichever version it has.
macro_rules! either {
    ($handle:expr, $group:ident => $work:expr) => {
        match $handle {
            Handle::Old($group) => $work,
            Handle::New($group) => $work,
        }
    };
}

pub(crate) use either;

/// The configuration of the processes that start from now on.
#[derive(Clone)]
pub(crate) struct Plan {
    pub(crate) settings: Settings,
    /// The hosts that run the new version.
    pub(crate) upgraded: BTreeSet<u32>,
    /// The time that a replica needs to read its log.
    pub(crate) load_time: Duration,
}

pub(crate) struct Fleet {
    pub(crate) world: World,
    pub(crate) oracle: Oracle,
    plan: Arc<Mutex<Plan>>,
    handles: Handles<Handle>,
    next_id: u64,
}

impl Fleet {
    /// Starts all hosts. The first three are the voters.
    pub(crate) async fn start(world: &World, settings: Settings, upgraded: BTreeSet<u32>) -> Self {
        let plan = Arc::new(Mutex::new(Plan { settings, upgraded, load_time: Duration::ZERO }));
        let oracle = Oracle::default();
        let shared = (world.clone(), oracle.clone(), plan.clone());
        let boot = move |node: Node| {
            let (world, oracle) = (shared.0.clone(), shared.1.clone());
            let plan = shared.2.lock().expect("whole").clone();
            async move {
                if plan.upgraded.contains(&host(node.id().get())) {
                    run::<New>(&world, &node, &oracle, &plan).await.map(Handle::New)
                } else {
                    run::<Old>(&world, &node, &oracle, &plan).await.map(Handle::Old)
                }
            }
        };
        let handles = world.cluster_of(HOSTS as usize, boot).await.1;
        Self { world: world.clone(), oracle, plan, handles, next_id: 0 }
    }

    pub(crate) fn plan(&self) -> MutexGuard<'_, Plan> {
        self.plan.lock().expect("whole")
    }

    /// Returns the handle on `host`, unless its process is down or still loading.
    pub(crate) fn on(&self, host: u32) -> Option<Handle> {
        self.handles.get(host)
    }

    /// Returns the node and the handle of a random host that has one.
    pub(crate) fn any(&self) -> Option<(Node, Handle)> {
        let first = self.world.choose(HOSTS);
        let mut hosts = (first..first + HOSTS).map(|host| host % HOSTS);
        hosts.find_map(|host| self.world.node(host).zip(self.on(host)))
    }

    /// Returns a future that writes one new command through `handle`, and records its output.
    pub(crate) fn write(
        &mut self,
        handle: Handle,
    ) -> impl Future<Output = Result<(), Status>> + use<> {
        self.next_id += 1;
        let (id, oracle) = (self.next_id, self.oracle.clone());
        async move {
            let position =
                either!(handle, group => group.timeout(secs(3)).write(Version::new(id)).await)?;
            oracle.facts().acknowledged.insert(id, position);
            Ok(())
        }
    }

    /// Kills these hosts' processes.
    pub(crate) async fn kill(&self, hosts: impl IntoIterator<Item = u32>) {
        hosts.into_iter().for_each(|host| self.world.now_goes_wrong().kill(host));
        self.world.run_for(millis(2)).await;
    }

    /// Removes the file of a host whose process is down.
    pub(crate) fn wipe(&self, host: u32) {
        let disk = self.world.disk(host);
        if disk.exists(FILE).expect("it works") {
            disk.remove_file(FILE).and_then(|()| disk.sync_dir("data")).expect("removed");
        }
        self.oracle.facts().on_file.remove(&host);
    }

    /// Ends all faults, starts all hosts, and waits until `voters` are the voters and are ready.
    pub(crate) async fn settle(&self, voters: &BTreeSet<u64>) -> Report {
        self.world.calm().lasts(millis(1)).await;
        for host in 0..HOSTS {
            self.world.start(host).await;
        }
        let (deadline, mut last) = (self.world.now() + secs(120), None);
        while self.world.now() < deadline {
            if let Some(handles) = (0..HOSTS).map(|it| self.on(it)).collect::<Option<Vec<_>>>() {
                let report = either!(&handles[0], group => async {
                    group.set_voters(voters.iter().copied()).await?;
                    group.report().await
                }.await);
                match report {
                    Ok(report) if report.ready == *voters => return report,
                    report => last = Some(report),
                }
            }
            self.world.run_for(millis(200)).await;
        }
        panic!("the voters {voters:?} do not become ready: {last:?}");
    }
}

/// Starts the replica of a process, and fails the test if the replica ends unexpectedly.
async fn run<V: Version>(
    world: &World,
    node: &Node,
    oracle: &Oracle,
    plan: &Plan,
) -> Result<Group<V>, ReplicaError> {
    let host = host(node.id().get());
    let log = RedbLog::open_simulated(&world.disk_of(node), FILE).expect("it opens");
    if !plan.load_time.is_zero() {
        load_slowly(world, host, plan.load_time).await;
    }
    let state = Once::new(Ledger::new(host, oracle));
    let group = Replicated::start_with(node, VOTERS, log, state, plan.settings).await?;
    let (watched, oracle) = (group.clone(), oracle.clone());
    node.spawn(async move {
        match watched.stopped().await {
            ReplicaError::Stopped => {}
            ReplicaError::OtherGroup { .. } if oracle.facts().may_have_split => {}
            end => panic!("the replica on host {host} has ended: {end}"),
        }
    });
    Ok(Sessions::new(group))
}
