//! Three nodes with every extension, on real files and sockets. The suites of the adapters include
//! this file.

use std::assert_matches;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use chinwag::{Config, Consistency, Node, Runtime};
use chinwag_conformance::Host;
use chinwag_leases::{Leases, Slots};
use chinwag_openraft::{RedbLog, Replicated, StateMachine};
use chinwag_share::{Item, Registry, RegistryExtension, Topics, TopicsExtension};
use chinwag_store::{Keyspace, RedbStorage, StoreExtension};
use futures_util::future::{FutureExt as _, join_all, try_join_all};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

const VOTERS: [u64; 3] = [1, 2, 3];
const PATIENCE: Duration = Duration::from_mins(2);

/// Uses each part, restarts all nodes, and finds the data of the first run.
pub(crate) fn work_across_a_restart(host: &impl Host) {
    let folder = tempfile::tempdir().expect("a folder");
    host.block_on(Box::pin(async {
        for run in [1, 2] {
            live(host.runtime(), folder.path(), run).await.expect("all parts work");
        }
    }));
}

async fn live(runtime: Arc<dyn Runtime>, folder: &Path, run: u64) -> Result<()> {
    let mut nodes: Vec<Node> = Vec::new();
    for id in VOTERS {
        let seeds = nodes.iter().map(|node| node.local_addr().to_string());
        let builder = Node::builder(id, SocketAddr::from(([127, 0, 0, 1], 0))).seeds(seeds);
        let config = Config { pause_forgiven: Duration::from_mins(1), ..Config::lan() };
        nodes.push(builder.config(config).start_on(runtime.clone()).await?);
    }
    let set_up = async |node| Arc::new(Parts::add(node, folder).await.expect("they start"));
    let parts = Vec::from_iter(nodes.iter().map(|node| set_up(node).shared()));
    let work = async {
        let parts = join_all(parts.clone()).await;
        let used = nodes[0].runtime().timeout(PATIENCE, use_parts(&nodes[0], &parts, run));
        used.await.expect("in time").expect("they work");
    };
    let stop = work.shared();
    let runs =
        nodes.iter().zip(&parts).map(|(node, it)| node.run(it.clone().map(Ok), stop.clone()));
    try_join_all(runs).await?;
    Ok(())
}

async fn use_parts(node: &Node, parts: &[Arc<Parts>], run: u64) -> Result<()> {
    // On a busy host, any one attempt may time out.
    let pause = || node.sleep(Duration::from_millis(100));
    let [writer, reader, _] = parts else { unreachable!("there are three voters") };
    while writer.runs.write(run).await.is_err()
        || writer.keys.put(run, "value", Consistency::Quorum).await.is_err()
    {
        pause().await;
    }
    while reader.runs.read(()).await != Ok(Vec::from_iter(1..=run))
        || !matches!(reader.keys.get(1_u64, Consistency::Quorum).await, Ok(Some(_)))
    {
        pause().await;
    }

    writer.registry.set("entry", "")?;
    while reader.registry.get("entry").is_empty()
        || !parts.iter().any(|it| it.slots.check("key").is_ok())
    {
        pause().await;
    }

    let mut numbers = reader.topics.subscribe::<u64>("numbers").await?;
    writer.topics.publish("numbers", &run).await?;
    assert_matches!(numbers.next().await, Some(Item::Message { body, .. }) if *body == run);
    Ok(())
}

struct Parts {
    runs: Replicated<Runs>,
    keys: Keyspace,
    slots: Slots,
    registry: Registry,
    topics: Topics,
}

impl Parts {
    async fn add(node: &Node, folder: &Path) -> Result<Self> {
        let log = RedbLog::open(folder.join(format!("{}.raft", node.id()))).await?;
        let file = RedbStorage::open(folder.join(format!("{}.store", node.id()))).await?;
        let store = node.add_extension(StoreExtension::new(file).replicas_at_least(3)).await?;
        let leases = node.add_extension(Leases::voters(VOTERS)).await?;
        let parts = Self {
            runs: Replicated::start(node, VOTERS, log, Runs::default()).await?,
            keys: store.keyspace("keys")?,
            slots: leases.spread("leader", 1)?.needs(["raft runs", "store"])?,
            registry: node.add_extension(RegistryExtension::new()).await?,
            topics: node.add_extension(TopicsExtension::new()).await?,
        };
        node.ready(PATIENCE).await?;
        Ok(parts)
    }
}

/// The numbers of the runs so far.
#[derive(Default)]
struct Runs(Vec<u64>);

impl StateMachine for Runs {
    const NAME: &'static str = "runs";
    type Command = u64;
    type Output = ();
    type Query = ();
    type Answer = Vec<u64>;
    type Snapshot = Vec<u64>;

    fn apply(&mut self, run: u64) {
        self.0.push(run);
        self.0.dedup();
    }

    fn query(&self, (): ()) -> Vec<u64> {
        self.snapshot()
    }

    fn snapshot(&self) -> Vec<u64> {
        self.0.clone()
    }

    fn restore(&mut self, runs: Vec<u64>) {
        self.0 = runs;
    }
}
