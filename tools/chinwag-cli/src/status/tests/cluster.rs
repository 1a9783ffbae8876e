//! [`Cluster`]: simulated nodes that run Raft, the store and the leases, and a session with them.

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chinwag_admin::Admin;
use chinwag_leases::Leases;
use chinwag_openraft::{RedbLog, Replicated, Settings, StateMachine};
use chinwag_sim::fault::DiskFault;
use chinwag_sim::{Handles, World, millis, secs};
use chinwag_store::{Keyspace, RedbStorage, StoreExtension};
use chinwag_tokio::chinwag::{Consistency, Guest, Node};

use crate::session::Session;
use crate::status::Verdict;
use crate::status::part::{Ids, Part, State};

pub(super) const RAFT: &str = "raft filler";
pub(super) const STORE: &str = "store";
pub(super) const LEASES: &str = "leases";
pub(super) const PARTS: [&str; 3] = [LEASES, RAFT, STORE];

pub(super) const HANGS: DiskFault = DiskFault::SlowSyncs(Duration::MAX);

/// The timeout of a write, and of the tool.
const TIMEOUT: Duration = secs(5);

/// A Raft state machine that holds a text. Each command is a number of bytes to append, so that a
/// small entry can make a large snapshot.
#[derive(Default)]
pub(super) struct Filler(String);

impl StateMachine for Filler {
    const NAME: &'static str = "filler";
    type Command = usize;
    type Output = ();
    type Query = ();
    type Answer = usize;
    type Snapshot = String;

    fn apply(&mut self, len: usize) {
        self.0.push_str(&"x".repeat(len));
    }

    fn query(&self, (): ()) -> usize {
        self.0.len()
    }

    fn snapshot(&self) -> String {
        self.0.clone()
    }

    fn restore(&mut self, text: String) {
        self.0 = text;
    }
}

/// One voter's handles of Raft and of the store.
#[derive(Clone)]
pub(super) struct Voter {
    pub(super) raft: Replicated<Filler>,
    pub(super) documents: Keyspace,
}

/// The writes of all clients.
#[derive(Default)]
struct Writes {
    is_wanted: bool,
    /// For each part, the times at which its latest successful write began and ended.
    latest: BTreeMap<&'static str, (Duration, Duration)>,
}

/// A cluster whose first hosts are voters of three *parts*: the leases, Raft and the store. One
/// more node runs no part, and the tool runs on its host.
pub(super) struct Cluster {
    pub(super) world: World,
    pub(super) voters: u32,
    handles: Handles<Option<Voter>>,
    writes: Arc<Mutex<Writes>>,
    pub(super) session: Session,
}

impl Cluster {
    /// Starts the nodes, and waits until every part has all its voters. No client writes yet.
    pub(super) async fn start(world: &World, voters: u32, settings: Settings) -> Self {
        let writes = Arc::<Mutex<Writes>>::default();
        let host = Host { world: world.clone(), voters, settings, writes: writes.clone() };
        let boot = move |node| host.clone().boot(node);
        let (nodes, handles) = world.cluster_of(voters as usize + 1, boot).await;
        let seed = nodes[voters as usize].advertised_addr().to_string();
        let guest = Guest::builder([seed]).connect_on(world.runtime(voters)).await;
        let session = Session::of_test(guest.expect("it connects").into(), TIMEOUT);
        let cluster = Self { world: world.clone(), voters, handles, writes, session };
        cluster.is_whole_within(secs(30)).await;
        cluster
    }

    /// Starts three voters whose clients write.
    pub(super) async fn busy(world: &World) -> Self {
        let cluster = Self::start(world, 3, Settings::default()).await;
        cluster.start_writes();
        cluster
    }

    /// Makes each voter write to each part about once a second.
    pub(super) fn start_writes(&self) {
        self.writes.lock().expect("whole").is_wanted = true;
    }

    /// Returns the times at which the latest successful write to `part` began and ended.
    pub(super) fn latest_write(&self, part: &str) -> (Duration, Duration) {
        self.writes.lock().expect("whole").latest.get(part).copied().unwrap_or_default()
    }

    pub(super) fn voter(&self, host: u32) -> Voter {
        self.handles.get(host).flatten().expect("it runs the parts")
    }

    /// Runs `chinwag status`, and passes the nodes on these hosts to `--without`.
    pub(super) async fn status(&self, without: &[u32]) -> Verdict {
        let name = |host: &u32| id(*host).to_string().parse().expect("an id");
        let without = Vec::from_iter(without.iter().map(name));
        Verdict::reach(&self.session, &without).await.expect("the nodes are known")
    }

    /// Returns the hosts of three voters, that of Raft's leader first.
    pub(super) async fn by_role(&self) -> [u32; 3] {
        let leader = self.status(&[]).await.part(RAFT).leader.expect("a leader");
        let leader = u32::try_from(leader - 1).expect("few");
        [leader, (leader + 1) % 3, (leader + 2) % 3]
    }

    /// Waits until `status` shows every part with all voters, and every node is ready.
    pub(super) async fn is_whole_within(&self, time: Duration) {
        let until = self.world.now() + time;
        loop {
            let status = self.status(&[]).await;
            let is_whole =
                |it: &&Part| it.state() == State::Ok && it.answering.len() == self.voters as usize;
            let is_ready = status.survey.members.values().all(|it| it.is_ready());
            if is_ready && status.parts.iter().filter(is_whole).count() == PARTS.len() {
                return;
            }
            assert!(self.world.now() < until, "not whole after {time:?}: {:?}", status.screen);
            self.world.run_for(millis(500)).await;
        }
    }

    pub(super) fn gauge(&self, host: u32, name: &str) -> u64 {
        let stats = self.world.node(host).expect("it runs").stats();
        let labelled = stats.labelled.iter().map(|it| &it.metric);
        stats.extensions.iter().chain(labelled).find(|it| it.name == name).expect("a metric").value
    }

    /// Returns the names of the conditions that the node on `host` does not meet.
    pub(super) fn unmet(&self, host: u32) -> Vec<String> {
        let readiness = self.world.node(host).expect("it runs").readiness();
        readiness.unmet.into_iter().map(|it| it.name).collect()
    }
}

impl Verdict {
    pub(super) fn part(&self, name: &str) -> &Part {
        self.parts.iter().find(|it| it.name == name).expect("a node reports it")
    }

    /// Returns the voters of the part `name` (leases, Raft or store) that `status` does not count
    /// as answering.
    pub(super) fn missing(&self, name: &str) -> Ids {
        &self.part(name).voters() - &self.part(name).answering
    }
}

pub(super) fn id(host: u32) -> u64 {
    u64::from(host) + 1
}

/// The program of every host.
#[derive(Clone)]
struct Host {
    world: World,
    voters: u32,
    settings: Settings,
    writes: Arc<Mutex<Writes>>,
}

impl Host {
    async fn boot(self, node: Node) -> Result<Option<Voter>, Box<dyn Error + Send + Sync>> {
        node.add_extension(Admin::Open).await?;
        let voters = Vec::from_iter((0..self.voters).map(id));
        if !voters.contains(&node.id().get()) {
            return Ok(None);
        }
        let leases = node.add_extension(Leases::voters(voters.clone())).await?;
        let disk = self.world.disk_of(&node);
        let log = disk.unblock(|| RedbLog::open_simulated(&disk, "raft.redb")).await?;
        let raft = Replicated::start_with(&node, voters, log, Filler::default(), self.settings);
        let raft = raft.await?.timeout(TIMEOUT);
        let storage = disk.unblock(|| RedbStorage::open_simulated(&disk, "store.redb")).await?;
        let store = StoreExtension::new(storage).replicas_at_least(3);
        let documents = node.add_extension(store).await?.keyspace("k")?;
        let voter = Voter { raft: raft.clone(), documents: documents.clone() };

        self.keep_writing(&node, RAFT, move || {
            let raft = raft.clone();
            async move { raft.write(0).await.is_ok() }
        });
        self.keep_writing(&node, STORE, move || {
            let documents = documents.clone();
            async move { documents.put("key", "value", Consistency::Quorum).await.is_ok() }
        });
        // Leases have no write operation, so winning an election counts as a successful write.
        let election = leases.elect(&format!("of node {}", node.id()))?;
        let runtime = node.runtime();
        self.keep_writing(&node, LEASES, move || {
            let election = election.clone();
            let runtime = runtime.clone();
            async move { matches!(runtime.timeout(TIMEOUT, election.next()).await, Ok(Some(_))) }
        });
        Ok(Some(voter))
    }

    /// Calls `write`, which returns whether it has succeeded, with pauses of a second.
    fn keep_writing<F: Future<Output = bool> + Send>(
        &self,
        node: &Node,
        part: &'static str,
        write: impl Fn() -> F + Send + 'static,
    ) {
        let Self { world, writes, .. } = self.clone();
        let runtime = node.runtime();
        node.spawn(async move {
            loop {
                let began = world.now();
                let is_wanted = writes.lock().expect("whole").is_wanted;
                if is_wanted && write().await {
                    let mut writes = writes.lock().expect("whole");
                    let latest = writes.latest.entry(part).or_default();
                    *latest = (began.max(latest.0), world.now());
                }
                runtime.sleep(secs(1)).await;
            }
        });
    }
}
