//! The command line of `raft-kv` (`docs/raft.md`).
#![allow(clippy::print_stdout, reason = "it is a command")]

mod backups;
mod client;
mod measure;
mod old_file;
mod serve;

use std::error::Error;
use std::num::NonZeroU64;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use chinwag::raft::Replicated;
use clap::Parser;
use raft_kv::{Command, Kv};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::prelude::*;

use crate::backups::BackupsClient;
use crate::client::Client;

/// The key of the metadata entry in which a node states its number of shards.
const SHARDS_KEY: &str = "shards";
const CLUSTER: &str = "raft-kv";
const VOTERS: [u64; 3] = [1, 2, 3];
const PATIENCE: Duration = Duration::from_secs(30);

type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

/// A linearizable key/value service with three replicas.
#[derive(Parser)]
struct Args {
    /// Hashes the keys to this many Raft groups. Give every node the same number, at every start.
    /// Other commands learn it from the nodes.
    #[arg(long, global = true, value_parser = clap::value_parser!(u64).range(1..=4_096))]
    shards: Option<u64>,
    #[command(subcommand)]
    action: Action,
}

#[derive(clap::Subcommand)]
enum Action {
    /// Runs a node, and prints its address. Warnings go to stderr.
    Serve(serve::Serve),
    /// Writes a key, and prints its earlier value.
    Put { seed: String, key: String, value: String },
    /// Prints the value of a key.
    Get { seed: String, key: String },
    /// Makes exactly these replicas the voters.
    Voters {
        seed: String,
        #[arg(required = true)]
        ids: Vec<u64>,
        /// The number of the group, if the nodes have `--shards`.
        #[arg(long)]
        shard: Option<u64>,
    },
    /// Has the running replica `id` write a backup beside its file, and prints the backup's path.
    Backup {
        seed: String,
        id: u64,
        /// The number of the group, if the nodes have `--shards`.
        #[arg(long)]
        shard: Option<u64>,
    },
    /// Makes a new group from a backup or from a stopped replica's file, and prints the term and
    /// the index of its last entry. The new file `to` is for the replica `id`, the only voter. For
    /// shard 5 of 16, it must be `5-of-16` in the directory of `--data`.
    Recover {
        #[arg(value_parser = clap::value_parser!(u64).range(1..))]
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
    /// Measures several numbers of groups: idle, under writes, after a kill and during a leave.
    Scaling(measure::Scaling),
}

#[expect(clippy::print_stderr, reason = "returning the error would print it with `Debug`")]
fn main() -> ExitCode {
    let Err(error) = run() else { return ExitCode::SUCCESS };
    eprintln!("error: {error}");
    ExitCode::FAILURE
}

#[tokio::main]
async fn run() -> Result<()> {
    let Args { shards, action } = Args::parse();
    let lines = tracing_subscriber::fmt::layer().with_writer(std::io::stderr);
    let filter: Targets = "warn,openraft=error".parse()?;
    tracing_subscriber::registry().with(lines).with(filter).init();
    let shards = shards.and_then(NonZeroU64::new);
    match action {
        Action::Serve(serve) => serve.run(shards).await?,
        Action::Put { seed, key, value } => {
            let kv = Client::connect([seed], shards).await?.group_of(&key);
            println!("{}", kv.write(put(&key, &value)).await?.unwrap_or_default());
        }
        Action::Get { seed, key } => {
            let kv = Client::connect([seed], shards).await?.group_of(&key);
            println!("{}", kv.read(key).await?.ok_or("there is no such key")?);
        }
        Action::Voters { seed, ids, shard } => {
            Client::when_listening(&seed, shards).await?.group(shard)?.set_voters(ids).await?;
        }
        Action::Backup { seed, id, shard } => {
            let client = Client::connect([seed], shards).await?;
            let _exists = client.group(shard)?;
            let backups = BackupsClient(client.guest.client(id).timeout(PATIENCE));
            let path = match shard {
                Some(shard) => backups.take_shard(shard).await?,
                None => backups.take().await?,
            };
            println!("{path}");
        }
        Action::Recover { id, from, to } => {
            let end = Replicated::recover(from, to, id, Kv::default()).await?;
            let warning = if end.was_catching_up { " (the source had not caught up)" } else { "" };
            println!("{} {}{warning}", end.term, end.index);
        }
        _ if shards.is_some() => return Err("measure shards with `scaling --groups`".into()),
        Action::Scaling(scaling) => scaling.run().await?,
        Action::Failover { kills } => measure::failover(kills).await?,
        Action::Throughput { folder, seconds, rounds } => {
            measure::throughput(&folder, Duration::from_secs(seconds), rounds).await?;
        }
    }
    Ok(())
}

fn put(key: &str, value: &str) -> Command {
    Command { key: key.into(), value: Some(value.into()) }
}
