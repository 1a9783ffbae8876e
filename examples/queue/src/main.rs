//! The process of the job queue (`docs/service.md`).

mod logs;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use chinwag_openraft::RedbLog;
use chinwag_store::RedbStorage;
use chinwag_tokio::{Node, OPENMETRICS_END, OPENMETRICS_TYPE, Secret};
use clap::Parser;
use clap::builder::BoolishValueParser;
use queue::{Error, Mode, NodeSettings, Reopening};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::signal;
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
    /// Never creates an empty queue. Give it to every node after the first deployment.
    #[arg(long, env = "QUEUE_JOIN", value_parser = BoolishValueParser::new())]
    join: bool,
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
    let Settings { id, listen, seeds, secret_file, data, http, join, recover, .. } = settings;
    #[cfg(unix)]
    let mut terminate = signal::unix::signal(signal::unix::SignalKind::terminate())?;
    #[cfg(windows)]
    let mut terminate = signal::windows::ctrl_c()?;
    let secret = Secret::from_file(secret_file)?;
    let listener = TcpListener::bind(http)
        .await
        .map_err(|error| format!("cannot serve HTTP on {http}: {error}"))?;
    if data.is_file() {
        return Err(format!("the data folder {} is a file, not a directory", data.display()).into());
    }
    std::fs::create_dir_all(&data)
        .map_err(|error| format!("cannot create the data folder {}: {error}", data.display()))?;
    let limits = data.join("limits");
    let disk = RedbStorage::open(&limits)
        .await
        .map_err(|error| format!("cannot open {}: {error}", limits.display()))?;
    let disk = Reopening::new(disk);
    let jobs = data.join("jobs");
    let mode = match recover {
        Some(from) => {
            let recovered = queue::recover(&from, &jobs, id).await;
            recovered.map_err(|error| format!("cannot recover {}: {error}", from.display()))?;
            Mode::Recover
        }
        None if join => Mode::Join,
        None => Mode::Found,
    };
    let log = RedbLog::open(jobs).await?;
    let settings = NodeSettings { id, listen, seeds, secret };
    let (node, starting) = queue::start_with(settings, log, disk.clone(), mode).await?;
    node.spawn(disk.keep_open(limits));
    logs.count_on(&node)?;
    tokio::spawn(serve_http(listener, node.clone()));
    queue::serve(&node, starting, terminate.recv()).await
}

async fn serve_http(listener: TcpListener, node: Node) {
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            node.sleep(Duration::from_millis(100)).await;
            continue;
        };
        tokio::spawn(tokio::time::timeout(Duration::from_secs(5), answer(stream, node.clone())));
    }
}

/// Answers one request. A real program adds these routes to the HTTP server that it has.
async fn answer(mut stream: TcpStream, node: Node) -> std::io::Result<()> {
    let mut request = [0; 4096];
    let mut page = String::new();
    let len = stream.read(&mut request).await?;
    let health = node.health();
    let readiness = node.readiness();
    let status = |is_ok| if is_ok { "200 OK" } else { "503 Service Unavailable" };
    let (status, kind, body) = match request[..len].split(|byte| *byte == b' ').nth(1) {
        Some(b"/live") => (status(health.is_live()), "text/plain", format!("{health}\n")),
        Some(b"/health") => (status(health.is_ready()), "text/plain", format!("{health}\n")),
        Some(b"/ready") => (status(readiness.is_ready()), "text/plain", format!("{readiness}\n")),
        Some(b"/metrics") => {
            node.stats().to_openmetrics(&mut page);
            (status(true), OPENMETRICS_TYPE, page + OPENMETRICS_END)
        }
        _ => ("404 Not Found", "text/plain", page),
    };
    let head = format!("HTTP/1.0 {status}\r\nContent-Type: {kind}\r\n\r\n");
    stream.write_all((head + &body).as_bytes()).await
}
