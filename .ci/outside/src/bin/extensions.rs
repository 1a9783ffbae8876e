//! One node with every extension: on real files, and on a disk of the simulator.

use std::time::Duration;

use chinwag::admin::Admin;
use chinwag::leases::Leases;
use chinwag::raft::{RedbLog, Replicated, StateMachine};
use chinwag::share::RegistryExtension;
use chinwag::store::{RedbStorage, StoreExtension};
use chinwag::{Consistency, Node};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

#[derive(Default)]
struct Sum(u64);

impl StateMachine for Sum {
    const NAME: &'static str = "sum";
    type Command = u64;
    type Output = u64;
    type Query = ();
    type Answer = u64;
    type Snapshot = u64;

    fn apply(&mut self, number: u64) -> u64 {
        self.0 += number;
        self.0
    }

    fn query(&self, (): ()) -> u64 {
        self.0
    }

    fn snapshot(&self) -> u64 {
        self.0
    }

    fn restore(&mut self, sum: u64) {
        self.0 = sum;
    }
}

async fn use_extensions(node: &Node, log: RedbLog, file: RedbStorage) -> Result<()> {
    node.add_extension(Admin::default()).await?;
    let registry = node.add_extension(RegistryExtension::new()).await?;
    let store = node.add_extension(StoreExtension::new(file).replicas_at_least(1)).await?;
    let leases = node.add_extension(Leases::voters([node.id()])).await?;
    let sum = Replicated::start(node, [node.id()], log, Sum::default()).await?;

    let slots = leases.spread("counters", 1)?;
    let interval = Duration::from_secs(1);
    let _counters = slots.keep_with_checkpoints(store.clone(), interval, async |_| Ok(0_u64))?;
    node.ready(Duration::from_mins(2)).await?;

    assert_eq!(sum.write(7).await?, 7);

    let users = store.keyspace("users")?;
    users.put(7, "Ada", Consistency::All).await?;
    assert_eq!(users.get(7, Consistency::All).await?.as_deref(), Some(&b"Ada"[..]));

    registry.set("entry", "")?;
    assert!(!registry.get("entry").is_empty());
    Ok(())
}

#[tokio::main]
async fn main() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let log = RedbLog::open(folder.path().join("log")).await?;
    let file = RedbStorage::open(folder.path().join("store")).await?;
    let node = chinwag::tokio::Node::builder(1, "127.0.0.1:0".parse()?).start().await?;

    use_extensions(&node, log, file).await?;
    node.leave().await?;
    println!("outside: well with every extension");
    Ok(())
}

#[test]
fn the_feature_sim_gives_each_part_its_simulated_disk() {
    chinwag::sim::check(0..1, |world| async move {
        let nodes = world.cluster(1, |_: &Node| Ok::<_, chinwag::Status>(())).await;
        let disk = world.disk(0);
        let log = RedbLog::open_simulated(&disk, "log").expect("it opens");
        let file = RedbStorage::open_simulated(&disk, "store").expect("it opens");
        use_extensions(&nodes[0], log, file).await.expect("they work");
    });
}
