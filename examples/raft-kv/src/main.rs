//! The command line of `raft-kv` (`docs/raft.md`).
#![allow(clippy::print_stdout, reason = "it is a command")]

mod backups;
mod measure;
mod old_file;

use std::error::Error;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use chinwag_openraft::{LogFault, RedbLog, Replicated, Settings};
use chinwag_tokio::error::ConnectError;
use chinwag_tokio::{Config, Guest, Node};
use clap::Parser;
use raft_kv::{Command, Kv};
use tokio::time::Instant;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::prelude::*;

use crate::backups::{Backups, BackupsClient};

const CLUSTER: &str = "raft-kv";
const VOTERS: [u64; 3] = [1, 2, 3];
const PATIENCE: Duration = Duration::from_secs(30);

type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

/// A linearizable key/value service with three replicas.
#[derive(Parser)]
enum Action {
    /// Runs a replica, and prints its address. Warnings go to stderr.
    Serve {
        /// 1, 2 or 3.
        #[arg(value_parser = clap::value_parser!(u64).range(1..=3))]
        id: u64,
        listen: SocketAddr,
        /// The address of another replica.
        #[arg(long)]
        seed: Vec<String>,
        /// The replica's file. Without one, its log is in memory.
        #[arg(long)]
        data: Option<PathBuf>,
        /// Does not take a refused connection for a death, so that Raft's timeouts come first.
        #[arg(long)]
        no_refusals: bool,
        /// Never founds a group. Give it to every replica once the group exists.
        #[arg(long)]
        join: bool,
    },
    /// Writes a key, and prints its earlier value.
    Put { seed: String, key: String, value: String },
    /// Prints the value of a key.
    Get { seed: String, key: String },
    /// Makes exactly these replicas the voters.
    Voters {
        seed: String,
        #[arg(required = true)]
        ids: Vec<u64>,
    },
    /// Has the running replica `id` write a backup beside its file, and prints the backup's path.
    Backup { seed: String, id: u64 },
    /// Makes a new group from a backup or from a stopped replica's file, and prints the term and
    /// the index of its last entry. The new file `to` is for the replica `id`, the only voter.
    Recover {
        #[arg(value_parser = clap::value_parser!(u64).range(1..=3))]
        id: u64,
        from: PathBuf,
        to: PathBuf,
    },
    /// Measures the time from `kill -9` of the leader to the next write.
    Failover {
        #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u16).range(1..))]
        kills: u16,
    },
    /// Measures writes a second for 1 and 64 clients, beside bare commits of redb.
    Throughput {
        /// A directory on the disk to measure.
        #[arg(default_value = ".")]
        folder: PathBuf,
        /// The duration of each measurement.
        #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..))]
        seconds: u64,
        #[arg(long, default_value_t = 5)]
        rounds: u16,
    },
}

#[tokio::main]
async fn main() -> Result<()> {
    match Action::parse() {
        Action::Serve { id, listen, seed, data, no_refusals, join } => {
            let lines = tracing_subscriber::fmt::layer().with_writer(std::io::stderr);
            let filter: Targets = "error,chinwag::raft=warn".parse()?;
            tracing_subscriber::registry().with(lines).with(filter).init();
            let log = open(data.clone()).await?;
            let config = Config { refusals: !no_refusals, ..Config::lan() };
            let builder = Node::builder(id, listen).cluster(CLUSTER).config(config);
            let node = builder.seeds(seed).start().await?;
            let settings = Settings::default().may_found(!join);
            let kv = Replicated::start_with(&node, VOTERS, log, Kv::default(), settings).await?;
            node.add_service(Backups { kv: kv.clone(), data })?;
            println!("{}", node.local_addr());
            return Err(kv.stopped().await.into());
        }
        Action::Put { seed, key, value } => {
            let (_guest, kv) = connect([seed]).await?;
            println!("{}", kv.write(put(&key, &value)).await?.unwrap_or_default());
        }
        Action::Get { seed, key } => {
            let (_guest, kv) = connect([seed]).await?;
            println!("{}", kv.read(key).await?.ok_or("there is no such key")?);
        }
        Action::Voters { seed, ids } => {
            let (_guest, kv) = connect_when_listening(&seed).await?;
            kv.set_voters(ids).await?;
        }
        Action::Backup { seed, id } => {
            let (guest, _) = connect([seed]).await?;
            println!("{}", BackupsClient(guest.client(id).timeout(PATIENCE)).take().await?);
        }
        Action::Recover { id, from, to } => {
            let end = Replicated::recover(from, to, id, Kv::default()).await?;
            let warning = if end.was_catching_up { " (the source had not caught up)" } else { "" };
            println!("{} {}{warning}", end.term, end.index);
        }
        Action::Failover { kills } => measure::failover(kills).await?,
        Action::Throughput { folder, seconds, rounds } => {
            measure::throughput(&folder, Duration::from_secs(seconds), rounds).await?;
        }
    }
    Ok(())
}

async fn open(data: Option<PathBuf>) -> Result<RedbLog> {
    let Some(path) = data else { return Ok(RedbLog::in_memory()) };
    match RedbLog::open(&path).await {
        Err(error) if matches!(error.fault, LogFault::NotALog) => {
            old_file::convert(&path).await?;
            Ok(RedbLog::open(path).await?)
        }
        opened => Ok(opened?),
    }
}

async fn connect(seeds: impl IntoIterator<Item = String>) -> Result<(Guest, Replicated<Kv>)> {
    let guest = Guest::builder(seeds).cluster(CLUSTER).connect().await?;
    let kv = Replicated::guest(&guest, VOTERS).timeout(PATIENCE);
    Ok((guest, kv))
}

/// Connects to a replica that may have been started a moment ago, as in a recovery.
async fn connect_when_listening(seed: &str) -> Result<(Guest, Replicated<Kv>)> {
    let began = Instant::now();
    loop {
        match connect([seed.to_owned()]).await {
            Err(error)
                if matches!(error.downcast_ref(), Some(ConnectError::Unreachable(_)))
                    && began.elapsed() < PATIENCE =>
            {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            connected => return connected,
        }
    }
}

fn put(key: &str, value: &str) -> Command {
    Command { key: key.into(), value: Some(value.into()) }
}
