//! One replica in this process, and two in child processes.

use std::io::Write as _;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;
use std::{env, io};

use chinwag_store::Consistency::{All, Quorum};
use chinwag_store::limits::BATCH_MAX;
use chinwag_store::{Keyspace, MemoryStorage, RedbStorage, ReplicaState, Store, StoreExtension};
use chinwag_tokio::{Config, Node};
use tempfile::TempDir;
use tokio::time::{sleep, timeout};

use super::keys::Keys;
use super::{CONTENDED_KEYS, Client, Medium, Operation, Process, TASKS_MAX, VALUE, key, load};
use crate::store::{Fault, LOOK_EVERY, PATIENCE};

/// The first argument of a child. Its id, its seed and optionally its file follow.
const REPLICA: &str = "--replica";

pub(super) struct Cluster {
    node: Node,
    keyspace: Keyspace,
    others: Vec<Process>,
    _files: TempDir,
}

impl Cluster {
    pub(super) async fn start(medium: Medium, keys: u64) -> Result<Self, Fault> {
        let files = tempfile::tempdir()?;
        let file = |id: &str| (medium != Medium::Memory).then(|| files.path().join(id));
        let (node, store) = open(1, None, file("1")).await?;
        let mut others = Vec::new();
        for id in ["2", "3"] {
            let mut command = Command::new(env::current_exe()?);
            command.args([REPLICA, id, &node.local_addr().to_string()]).args(file(id));
            others.push(Process(command.stdin(Stdio::piped()).spawn()?));
        }
        let all_vote = async {
            while !store.roster().into_values().eq([ReplicaState::Ready; 3]) {
                sleep(LOOK_EVERY).await;
            }
        };
        timeout(PATIENCE, all_vote).await.map_err(|_| "the replicas do not find each other")?;
        let keyspace = store.keyspace("bench")?;
        for first in (0..keys).step_by(BATCH_MAX) {
            let batch = (first..keys).take(BATCH_MAX).map(|number| (key(number), VALUE.to_vec()));
            keyspace.put_many(batch, All).await?;
        }
        Ok(Self { node, keyspace, others, _files: files })
    }

    pub(super) fn clients(&self, count: usize) -> Vec<Keyspace> {
        vec![self.keyspace.clone(); count]
    }

    /// Has the second replica write the contended keys from now on.
    pub(super) fn contend(&mut self) -> io::Result<()> {
        writeln!(self.others[0].0.stdin.as_mut().expect("it is piped"))
    }

    pub(super) async fn stop(self) {
        self.node.shutdown().await;
    }
}

impl Client for Keyspace {
    async fn run(&mut self, operation: Operation, key: &str) -> Result<(), Fault> {
        let is_right = match operation {
            Operation::Put => self.put(key, VALUE.to_vec(), Quorum).await?.replicas.len() >= 2,
            Operation::FirstGet | Operation::RepeatedGet => {
                self.get(key, Quorum).await?.is_some_and(|it| it == VALUE[..])
            }
        };
        if is_right { Ok(()) } else { Err(format!("a wrong result for {key}").into()) }
    }
}

/// In a child process, runs a replica and exits when stdin ends. Otherwise returns at once.
///
/// # Errors
/// When the replica does not start.
pub fn serve_if_replica() -> Result<(), Fault> {
    let mut args = env::args().skip(1);
    if args.next().as_deref() != Some(REPLICA) {
        return Ok(());
    }
    let (runtime, id) = (tokio::runtime::Runtime::new()?, args.next().ok_or("no id")?.parse()?);
    let (_node, store) = runtime.block_on(open(id, args.next(), args.next().map(PathBuf::from)))?;
    for _ in io::stdin().lines().map_while(Result::ok) {
        let clients = vec![store.keyspace("bench")?; TASKS_MAX];
        let keys = Keys::all(CONTENDED_KEYS);
        runtime.spawn(async move { load(clients, Operation::Put, &keys, Duration::MAX).await });
    }
    std::process::exit(0)
}

async fn open(
    id: u64,
    seed: Option<String>,
    file: Option<PathBuf>,
) -> Result<(Node, Store), Fault> {
    // The benchmark's load must not get a slow node declared dead.
    let config = Config { pause_forgiven: Duration::from_hours(1), ..Config::local() };
    let builder = Node::builder(id, (Ipv4Addr::LOCALHOST, 0).into()).cluster("bench");
    let node = builder.config(config).seeds(seed).start().await?;
    let extension = match file {
        Some(file) => StoreExtension::new(RedbStorage::open(file).await?),
        None => StoreExtension::new(MemoryStorage::new()),
    };
    let store = node.add_extension(extension.replicas_at_least(3).timeout(PATIENCE)).await?;
    Ok((node, store))
}
