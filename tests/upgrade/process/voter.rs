//! A node with replicas of five Raft groups, for `groups.rs`: one without a number, two shards of
//! the same state machine, and two shards of another one in `Once`. Node 1 founds the groups, and
//! a node that does not vote is a learner.
//!
//! Its arguments and answers are those of `node.rs`.
//!
//! | command | what the node does in each group |
//! |---|---|
//! | `write FIRST END` | adds the keys with these numbers, each with an alias |
//! | `large NUMBER` | adds one in an entry that must be streamed |
//! | `has KEYS ALIASES` | waits until its replica has just the first so many of each |
//! | `caught-up KEYS` | checks that its replica has them after `catch_up`; only in the tree |
//! | `read KEYS` | checks that the leader has just the first so many keys, with their aliases |
//! | `restored` | checks that its replica has restored a snapshot |
//! | `voters ID...` | sets the voters, and waits until they are ready |
//! | `leader ID` | checks that the node with this id leads |
//! | `leave` | closes the file; then the node leaves the cluster |

use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, Instant};

use chinwag_openraft::{Once, RedbLog, Replicated, Sessions, Settings, StateMachine};
use chinwag_tokio::{Config, Node};

use crate::Outcome;
use crate::keys::{Add, Keys};

/// The longest wait for anything. The host may be very busy.
const PATIENCE: Duration = Duration::from_mins(1);
const SNAPSHOT_EVERY: u64 = 32;
/// The padding with which an entry exceeds a batch, in bytes.
const LARGE_LEN: usize = 1 << 20;

/// How a group can get a new leader.
#[derive(Clone, Copy)]
pub enum Elections {
    Usual,
    /// The election timeout outlasts the test. There are no shards, whose leaders move by
    /// themselves.
    OnlyByHandOver,
}

#[tokio::main(worker_threads = 2)]
pub async fn run(args: &[String], elections: Elections) -> Outcome {
    let [id, port, folder, seeds @ ..] = args else { return Err("ID PORT FOLDER".into()) };
    let node = Node::builder(id.parse::<u64>()?, format!("127.0.0.1:{port}").parse()?)
        .config(Config { pause_forgiven: PATIENCE / 3, ..Config::local() })
        .cluster("groups")
        .seeds(seeds)
        .start()
        .await?;
    let settings = Settings::default().snapshot_every(SNAPSHOT_EVERY).learner(true);
    let (settings, shards) = match elections {
        Elections::Usual => (settings, 0..2),
        Elections::OnlyByHandOver => (settings.election_timeout(10 * PATIENCE), 0..0),
    };
    let mut plain =
        vec![Group::<Keys>::start(&node, folder, settings, None, Keys::default()).await?];
    let mut in_once = Vec::new();
    for shard in shards.map(Some) {
        plain.push(Group::start(&node, folder, settings, shard, Keys::default()).await?);
        in_once
            .push(Group::start(&node, folder, settings, shard, Once::new(Keys::default())).await?);
    }
    println!("opened 0");
    println!("listening {}", node.local_addr().port());

    // This blocks the main thread alone. The end of stdin ends the node.
    for line in std::io::stdin().lines() {
        let line = line?;
        for group in &plain {
            group.run(&line).await.map_err(|why| format!("`{line}` in {}: {why}", group.name))?;
        }
        for group in &in_once {
            group.run(&line).await.map_err(|why| format!("`{line}` in {}: {why}", group.name))?;
        }
        if line == "leave" {
            node.leave().await?;
        }
        println!("done 0");
    }
    Ok(())
}

/// A state machine with or without `Once`.
trait Kind: StateMachine<Query = (), Answer = Keys> + Sized {
    async fn add(replica: &Replicated<Self>, add: Add) -> Outcome;
}

impl Kind for Keys {
    /// A change of leader can fail a write, which is repeated.
    async fn add(replica: &Replicated<Self>, add: Add) -> Outcome {
        retry(async || Ok(replica.write(add.clone()).await.map(drop)?)).await
    }
}

impl Kind for Once<Keys<true>> {
    async fn add(replica: &Replicated<Self>, add: Add) -> Outcome {
        let is_new = Sessions::new(replica.clone()).write(add).await?;
        require(is_new, "a write was applied twice")
    }
}

/// Stands in for the method of the same name in a release that lacks it.
#[allow(dead_code, reason = "the tree's handle has its own")]
trait CatchUp {
    async fn catch_up(&self) -> Outcome {
        Err("the release has no `catch_up`".into())
    }
}

impl<S: StateMachine> CatchUp for Replicated<S> {}

struct Group<S: Kind> {
    /// Each key begins with this name, so a key in the wrong group is noticed.
    name: String,
    replica: Replicated<S>,
}

impl<S: Kind> Group<S> {
    async fn start(
        node: &Node,
        folder: &str,
        mut settings: Settings,
        shard: Option<u64>,
        state: S,
    ) -> Outcome<Self> {
        let mut name = S::NAME.to_owned();
        if let Some(shard) = shard {
            name += &format!(" {shard}");
            settings = settings.shard(shard);
        }
        let file = Path::new(folder).join(format!("{} {name}.raft", node.id().get()));
        let log = RedbLog::open(file).await?;
        let replica = Replicated::start_with(node, [1], log, state, settings).await?;
        Ok(Self { name, replica: replica.timeout(PATIENCE) })
    }

    async fn run(&self, line: &str) -> Outcome {
        let (command, numbers) = line.split_once(' ').unwrap_or((line, ""));
        let numbers = numbers.split_whitespace().map(str::parse).collect::<Result<Vec<_>, _>>()?;
        let own_state = || self.replica.read_stale(());
        match (command, &numbers[..]) {
            ("write", &[first, end]) => {
                for number in first..end {
                    self.write(number, 0).await?;
                }
            }
            ("large", &[number]) => self.write(number, LARGE_LEN).await?,
            ("has", &[keys, aliases]) => {
                retry(async || self.compare(&own_state().await?, keys, aliases)).await?;
            }
            ("caught-up", &[keys]) => {
                retry(async || Ok(self.replica.catch_up().await?)).await?;
                self.compare(&own_state().await?, keys, keys)?;
            }
            ("read", &[keys]) => self.compare(&self.replica.read(()).await?, keys, keys)?,
            ("restored", []) => require(own_state().await?.is_restored, "it got no snapshot")?,
            ("voters", ids) => self.set_voters(ids).await?,
            ("leader", &[id]) => {
                let report = self.replica.report().await?;
                require(report.leader == id, &format!("{report:?}"))?;
            }
            ("leave", []) => self.replica.stop().await,
            _ => return Err("no such command".into()),
        }
        Ok(())
    }

    async fn write(&self, number: u64, padding_len: usize) -> Outcome {
        let padding = "x".repeat(padding_len);
        let add = Add { key: self.key(number), alias: Some(self.alias(number)), padding };
        S::add(&self.replica, add).await
    }

    async fn set_voters(&self, ids: &[u64]) -> Outcome {
        retry(async || Ok(self.replica.set_voters(ids.to_vec()).await?)).await?;
        retry(async || {
            let report = self.replica.report().await?;
            require(report.ready.iter().eq(ids), &format!("{report:?}"))
        })
        .await
    }

    fn compare(&self, state: &Keys, keys: u64, aliases: u64) -> Outcome {
        let mut expected = BTreeSet::from_iter((0..keys).map(|number| self.key(number)));
        expected.extend((0..aliases).map(|number| self.alias(number)));
        let differing = &state.keys ^ &expected;
        require(differing.is_empty(), &format!("missing or unexpected: {differing:?}"))
    }

    fn key(&self, number: u64) -> String {
        format!("{}: {number}", self.name)
    }

    fn alias(&self, number: u64) -> String {
        format!("{}: alias {number}", self.name)
    }
}

fn require(holds: bool, otherwise: &str) -> Outcome {
    if holds { Ok(()) } else { Err(otherwise.into()) }
}

/// Repeats `attempt` until it succeeds. Returns its last error after [`PATIENCE`].
async fn retry(attempt: impl AsyncFn() -> Outcome) -> Outcome {
    let began = Instant::now();
    loop {
        let outcome = attempt().await;
        if outcome.is_ok() || began.elapsed() > PATIENCE {
            return outcome;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
