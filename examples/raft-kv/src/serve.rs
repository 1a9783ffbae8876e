//! `raft-kv serve`: a node with one replica of each group.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::num::NonZeroU64;
use std::path::{Path, PathBuf};

use chinwag::Config;
use chinwag::admin::Admin;
use chinwag::raft::{LogFault, RedbLog, Replicated, Settings, StateMachine as _};
use chinwag::tokio::{Node, stop_signal};
use futures_util::future::join_all;
use raft_kv::Kv;

use crate::backups::Backups;
use crate::{CLUSTER, Result, SHARDS_KEY, VOTERS, old_file};

/// The file of each group, by its shard.
type Files = BTreeMap<Option<u64>, Option<PathBuf>>;

#[derive(clap::Args)]
pub(crate) struct Serve {
    /// 1, 2 or 3 for the first voters. Any other node holds no keys until it is made a voter.
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    id: u64,
    listen: SocketAddr,
    /// The address of another node.
    #[arg(long)]
    seed: Vec<String>,
    /// The replica's file, or with `--shards` a directory for them. Without it, logs are in memory.
    #[arg(long)]
    data: Option<PathBuf>,
    /// Does not take a refused connection for a death, so that Raft's timeouts come first.
    #[arg(long)]
    no_refusals: bool,
    /// Never founds a group, as on a node that is added to existing ones.
    #[arg(long)]
    join: bool,
    /// Allows an address beyond loopback. Anybody who can reach it can read and write all keys.
    /// New groups then wait for `chinwag init`.
    #[arg(long)]
    insecure: bool,
}

impl Serve {
    /// Serves until SIGTERM or ctrl-C, or until a running replica fails.
    pub(crate) async fn run(self, shards: Option<NonZeroU64>) -> Result<()> {
        // Logs and backups hold all keys, so they are private from the moment of their creation.
        #[cfg(unix)]
        rustix::process::umask(rustix::fs::Mode::RWXG | rustix::fs::Mode::RWXO);
        let files = self.files(shards)?;
        let stop = stop_signal()?;

        let config = Config { refusals: !self.no_refusals, ..Config::lan() };
        let mut builder = Node::builder(self.id, self.listen).cluster(CLUSTER).config(config);
        if let Some(count) = shards {
            builder = builder.metadata_entry(SHARDS_KEY, &count.to_string());
        }
        if self.insecure {
            builder = builder.insecure();
        }
        let node = builder.seeds(&self.seed).start().await?;
        Ok(node.run(self.set_up(&node, files), stop).await?)
    }

    /// Starts a replica on each of the `files`. Fails only if none starts.
    async fn set_up(&self, node: &Node, files: Files) -> Result<()> {
        // This example has no secret, so any caller can read all keys and change the voters anyway.
        node.add_extension(Admin::Open).await?;

        let logs = join_all(files.values().cloned().map(open)).await;
        let mut settings = Settings::default();
        if self.join {
            settings = settings.may_found(false);
        }
        let started = join_all(files.keys().zip(logs).map(async |(shard, log)| {
            let settings = shard.map_or(settings, |shard| settings.shard(shard));
            Result::Ok(Replicated::start_with(node, VOTERS, log?, Kv::default(), settings).await?)
        }));
        let mut started = started.await;
        if started.iter().all(Result::is_err) {
            return started.swap_remove(0).map(drop);
        }
        let mut backups = BTreeMap::new();
        for ((shard, file), started) in files.into_iter().zip(started) {
            match started {
                Ok(kv) => backups.extend(file.map(|file| (shard, (kv, file)))),
                // One damaged file must not keep the other shards down.
                Err(error) => {
                    tracing::error!(shard, error = error.to_string(), "the shard has not started");
                    // Under the group's name, `chinwag status` counts this as one missing voter.
                    let name = format!("raft {} shard {}", Kv::NAME, shard.unwrap_or_default());
                    node.condition(name).set_failed(error.to_string());
                }
            }
        }
        node.add_service(Backups(backups))?;
        println!("{}", node.local_addr());
        Ok(())
    }

    fn files(&self, shards: Option<NonZeroU64>) -> Result<Files> {
        let Some(count) = shards else { return Ok([(None, self.data.clone())].into()) };
        if let Some(folder) = &self.data {
            prepare(folder, count)
                .map_err(|why| format!("the directory {}: {why}", folder.display()))?;
        }
        let file = |shard| self.data.as_ref().map(|it| it.join(format!("{shard}-of-{count}")));
        Ok((0..count.get()).map(|shard| (Some(shard), file(shard))).collect())
    }
}

/// Creates `folder`, or checks that its files are of `count` shards.
fn prepare(folder: &Path, count: NonZeroU64) -> Result<()> {
    if folder.is_file() {
        return Err("it is a file, but `--shards` needs a directory".into());
    }
    std::fs::create_dir_all(folder)?;
    chinwag::extension::sync_folder_of(folder)?;
    for file in folder.read_dir()? {
        let name = file?.file_name();
        let found = name.to_str().and_then(|it| it.split_once("-of-")?.1.parse::<u64>().ok());
        if let Some(found) = found.filter(|&found| found != count.get()) {
            return Err(format!("it was made with `--shards {found}`, which cannot change").into());
        }
    }
    Ok(())
}

async fn open(file: Option<PathBuf>) -> Result<RedbLog> {
    let Some(path) = file else { return Ok(RedbLog::in_memory()) };
    if path.is_dir() {
        return Err(format!("{} is a directory, which needs `--shards`", path.display()).into());
    }
    match RedbLog::open(&path).await {
        Err(error) if matches!(error.fault, LogFault::NotALog) => {
            let converted = old_file::convert(&path).await;
            converted.map_err(|error| format!("cannot convert {}: {error}", path.display()))?;
            Ok(RedbLog::open(path).await?)
        }
        opened => Ok(opened?),
    }
}
