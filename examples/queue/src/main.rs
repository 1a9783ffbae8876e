//! The process of the job queue (`docs/service.md`).

mod logs;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use chinwag::Secret;
use chinwag::raft::RedbLog;
use chinwag::store::RedbStorage;
use chinwag::tokio::stop_signal_or_exit;
use clap::Parser;
use queue::{Error, NodeSettings, Queue};
use tracing_subscriber::filter::{ParseError, Targets};

use crate::logs::{Logs, print_before_exit};

const LOG_DEFAULT: &str = "info,openraft=error";

/// One node of a job queue. The nodes 1, 2 and 3 vote.
// Each value is named after its variable, so that an error names both ways to give it.
#[derive(Parser)]
struct Settings {
    #[arg(long, env = "QUEUE_ID", value_name = "QUEUE_ID")]
    id: u64,
    #[arg(long, env = "QUEUE_LISTEN", value_name = "QUEUE_LISTEN")]
    listen: SocketAddr,
    #[arg(long, env = "QUEUE_SEEDS", value_name = "QUEUE_SEEDS")]
    seeds: String,
    #[arg(
        long,
        env = "QUEUE_SECRET_FILE",
        value_name = "QUEUE_SECRET_FILE",
        hide_env_values = true
    )]
    secret_file: PathBuf,
    #[arg(long, env = "QUEUE_DATA", value_name = "QUEUE_DATA")]
    data: PathBuf,
    #[arg(long, env = "QUEUE_HTTP", value_name = "QUEUE_HTTP")]
    http: SocketAddr,
    #[arg(long, env = "QUEUE_LOG", default_value = LOG_DEFAULT, value_parser = filter)]
    log: Targets,
    /// Starts as the only voter, with the jobs of a backup or of a stopped node's file `jobs`. Stop
    /// all nodes first, and give it to one node, once.
    #[arg(long, value_name = "FILE")]
    recover: Option<PathBuf>,
}

/// Parses a log filter. Quotes and spaces would become part of a target, and hide its lines.
#[expect(clippy::print_stderr, reason = "the log would not show it")]
fn filter(typed: &str) -> Result<Targets, ParseError> {
    let bare = typed.replace(|it: char| !it.is_ascii_graphic() || it == '"' || it == '\'', "");
    let bare = bare.trim_matches(',');
    let filter: Targets = if bare.is_empty() { LOG_DEFAULT } else { bare }.parse()?;
    if filter.default_level().is_none() {
        eprintln!("warning: the log filter {bare:?} has no level such as `info` for other targets");
    }
    Ok(filter)
}

#[expect(clippy::print_stderr, reason = "returning the error would print it with `Debug`")]
fn main() -> ExitCode {
    let settings = Settings::parse();
    let logs = Logs::start(settings.log.clone());
    let result = run(settings, &logs);
    logs.flush();
    let Err(error) = result else { return ExitCode::SUCCESS };
    print_before_exit(move || eprintln!("error: {error}"));
    ExitCode::FAILURE
}

#[tokio::main]
async fn run(settings: Settings, logs: &Logs) -> Result<(), Error> {
    let Settings { id, listen, seeds, secret_file, data, http, recover, .. } = settings;
    let stop = stop_signal_or_exit()?;
    let secret = Secret::from_file(secret_file)?;
    let node = queue::start_node(NodeSettings { id, listen, seeds, secret }).await?;
    let set_up = async {
        logs.count_on(&node)?;
        node.serve_http(http).await?;
        create_folder(&data)?;
        let limits = data.join("limits");
        let disk = RedbStorage::open(&limits)
            .await
            .map_err(|error| format!("cannot open {}: {error}", limits.display()))?;
        let jobs = data.join("jobs");
        if let Some(from) = recover {
            let recovered = queue::recover(&from, &jobs, id).await;
            recovered.map_err(|error| format!("cannot recover {}: {error}", from.display()))?;
        }
        Queue::set_up(&node, RedbLog::open(jobs).await?, disk).await
    };
    Ok(node.run(set_up, stop).await?)
}

fn create_folder(data: &Path) -> Result<(), String> {
    if data.is_file() {
        return Err(format!("the data folder {} is a file, not a directory", data.display()));
    }
    std::fs::create_dir_all(data)
        .map_err(|error| format!("cannot create the data folder {}: {error}", data.display()))
}
