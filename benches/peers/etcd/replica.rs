//! chinwag's side: a replicated map, in child processes of this program.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;

use chinwag_openraft::{RedbLog, Replicated, StateMachine};
use chinwag_tokio::{Guest, Node};

use crate::Result;
use crate::cluster::{Client, Pairs};
use crate::inside::{Readers, ReadersClient};
use crate::process::Process;

const VOTERS: [u64; 3] = [1, 2, 3];

/// A map in parts. A snapshot shares all parts, and the next write to a part clones only that one.
pub(crate) struct Shards(Vec<Arc<BTreeMap<String, String>>>);

impl Shards {
    /// Returns the part that holds `key`. All replicas run one build, and so have the same hash.
    #[expect(clippy::cast_possible_truncation, reason = "any bits of a hash will do")]
    fn position(&self, key: &str) -> usize {
        BuildHasherDefault::<DefaultHasher>::new().hash_one(key) as usize % self.0.len()
    }
}

impl StateMachine for Shards {
    const NAME: &'static str = "shards";
    type Command = Pairs;
    type Output = ();
    type Query = String;
    type Answer = Option<String>;
    type Snapshot = Vec<Arc<BTreeMap<String, String>>>;

    fn apply(&mut self, pairs: Pairs) {
        for (key, value) in pairs {
            let position = self.position(&key);
            Arc::make_mut(&mut self.0[position]).insert(key, value);
        }
    }

    fn query(&self, key: String) -> Option<String> {
        self.0[self.position(&key)].get(&key).cloned()
    }

    fn snapshot(&self) -> Self::Snapshot {
        self.0.clone()
    }

    fn restore(&mut self, snapshot: Self::Snapshot) {
        self.0 = snapshot;
    }
}

/// The arguments of a child process.
#[derive(clap::Subcommand)]
pub(crate) enum Child {
    #[command(hide = true)]
    Replica { folder: PathBuf, id: u64, shards: usize, seeds: Vec<String> },
}

impl Child {
    /// Runs a replica, and prints its address.
    pub(crate) async fn serve(self) -> Result<()> {
        let Self::Replica { folder, id, shards, seeds } = self;
        let node = Node::builder(id, ([127, 0, 0, 1], 0).into()).seeds(seeds).start().await?;
        let log = RedbLog::open(folder.join(id.to_string())).await?;
        let state = Shards((0..shards).map(|_| Arc::default()).collect());
        let group = Replicated::start(&node, VOTERS, log, state).await?;
        node.add_service(Readers(group.clone()))?;
        println!("{}", node.local_addr());
        Err(group.stopped().await.into())
    }
}

/// Starts the voters with their logs in `folder`, and waits until all are ready.
pub(crate) async fn start(
    folder: &Path,
    shards: usize,
) -> Result<(Vec<Process>, Vec<Client>, Vec<ReadersClient>)> {
    let mut processes = Vec::new();
    let mut addrs = Vec::new();
    for id in VOTERS {
        let mut command = Command::new(std::env::current_exe()?);
        command.arg("replica").arg(folder).args([id.to_string(), shards.to_string()]).args(&addrs);
        let mut process = Process(command.stdout(Stdio::piped()).spawn()?);
        let mut lines = BufReader::new(process.0.stdout.take().ok_or("no output")?).lines();
        addrs.push(lines.next().ok_or("a replica did not start")??);
        processes.push(process);
    }
    let guest = Guest::builder(addrs).connect().await?;
    let group = Replicated::guest(&guest, VOTERS);
    for _ in 0..300 {
        if group.report().await?.ready.len() == VOTERS.len() {
            let readers = VOTERS.map(|id| ReadersClient(guest.client(id).without_timeout()));
            return Ok((processes, vec![Client::Chinwag(group); VOTERS.len()], readers.into()));
        }
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    }
    Err("the replicas do not become ready".into())
}
