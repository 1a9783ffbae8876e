//! The replicas of `raft-kv`, its client, and a measurement of its failover (`docs/raft.md`).
#![allow(clippy::print_stdout, reason = "it is a command")]
#![expect(clippy::disallowed_methods, clippy::disallowed_types, reason = "it measures real time")]

use std::error::Error;
use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use chinwag_tokio::{Config, Guest, Node};
use clap::Parser;
use raft_kv::{Client, Kv, Storage};

const CLUSTER: &str = "raft-kv";
const VOTERS: [u64; 3] = [1, 2, 3];
const PATIENCE: Duration = Duration::from_secs(30);

type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

/// A linearizable key/value service with three replicas.
#[derive(Parser)]
enum Action {
    /// Runs a replica, and prints its address.
    Serve {
        /// 1, 2 or 3.
        #[arg(value_parser = clap::value_parser!(u64).range(1..=3))]
        id: u64,
        listen: SocketAddr,
        /// The address of another replica.
        #[arg(long)]
        seed: Vec<String>,
        /// The replica's file. Without one, the replica must never start again.
        #[arg(long)]
        data: Option<PathBuf>,
        /// Does not take a refused connection for a death, so that Raft's timeouts come first.
        #[arg(long)]
        no_refusals: bool,
    },
    /// Writes a key, and prints its earlier value.
    Put { seed: String, key: String, value: String },
    /// Prints the value of a key.
    Get { seed: String, key: String },
    /// Measures the time from `kill -9` of the leader to the next write.
    Failover {
        #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u16).range(1..))]
        kills: u16,
    },
}

#[tokio::main]
async fn main() -> Result<()> {
    match Action::parse() {
        Action::Serve { id, listen, seed, data, no_refusals } => {
            let config = Config { refusals: !no_refusals, ..Config::lan() };
            let builder = Node::builder(id, listen).cluster(CLUSTER).config(config);
            let node = builder.seeds(seed).start().await?;
            let storage = data.map(Storage::open).transpose()?.unwrap_or_default();
            Kv::start(&node, VOTERS.into(), raft_kv::config(), storage).await?;
            println!("{}", node.local_addr());
            std::future::pending::<()>().await;
        }
        Action::Put { seed, key, value } => {
            let (_guest, mut client) = connect([seed]).await?;
            println!("{}", client.write(&key, Some(&value)).await?.unwrap_or_default());
        }
        Action::Get { seed, key } => {
            let (_guest, mut client) = connect([seed]).await?;
            println!("{}", client.read(&key).await?.ok_or("there is no such key")?);
        }
        Action::Failover { kills } => {
            for (name, flags) in [("with", &[][..]), ("without", &["--no-refusals"])] {
                let mut times = Vec::new();
                for _ in 0..kills {
                    times.push(failover(flags).await?.as_millis());
                }
                times.sort_unstable();
                let median = (times[(times.len() - 1) / 2] + times[times.len() / 2]) / 2;
                println!("{name} the death event: median {median} ms of {times:?}");
            }
        }
    }
    Ok(())
}

async fn connect(seeds: impl IntoIterator<Item = String>) -> Result<(Guest, Client)> {
    let guest = Guest::builder(seeds).cluster(CLUSTER).connect().await?;
    let client = Client::new(VOTERS.map(|id| guest.client(id)), guest.runtime(), PATIENCE);
    Ok((guest, client))
}

/// Starts three replicas in memory, kills their leader, and returns the time to the next write.
async fn failover(flags: &[&str]) -> Result<Duration> {
    let (mut replicas, mut addrs) = (Vec::new(), Vec::<String>::new());
    for id in VOTERS {
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["serve", &id.to_string(), "127.0.0.1:0"]).args(flags);
        command.args(addrs.iter().flat_map(|addr| ["--seed", addr]));
        let mut replica = Replica(command.stdout(Stdio::piped()).spawn()?);
        let mut lines = BufReader::new(replica.0.stdout.take().ok_or("no output")?).lines();
        addrs.push(lines.next().ok_or("a replica did not start")??);
        replicas.push((id, replica));
    }
    let (guest, mut client) = connect(addrs).await?;
    write(&mut client).await?;
    // Every replica learns of the leader, and the kill falls anywhere between two heartbeats.
    guest.sleep(Duration::from_millis(1_000 + guest.runtime().seed() % 100)).await;
    write(&mut client).await?;
    let leader = replicas.iter_mut().find(|(id, _)| Some(*id) == client.leader());
    let killed = Instant::now();
    leader.ok_or("there is no leader")?.1.0.kill()?;
    write(&mut client).await?;
    let time = killed.elapsed();
    guest.shutdown().await;
    Ok(time)
}

/// Writes until a write is confirmed. It is the same write each time, so it may run twice.
async fn write(client: &mut Client) -> Result<()> {
    let begun = Instant::now();
    loop {
        match client.write("key", Some("value")).await {
            Err(status) if status.may_have_run() && begun.elapsed() < PATIENCE => {}
            written => return Ok(written.map(drop)?),
        }
    }
}

/// A process that ends with this value.
struct Replica(Child);

impl Drop for Replica {
    fn drop(&mut self) {
        let _may_have_ended = self.0.kill().and_then(|()| self.0.wait());
    }
}
