//! Runs one node as a process. It prints events on stdout and reads commands from stdin.
//!
//! ```text
//! agent --id N --listen ADDR [--advertise ADDR] [--seed HOST:PORT]... [--cluster NAME]
//!       [--data-center DC] [--insecure]
//!       [--secret FILE [--keyring FILE] [--transitional]
//!        [--cert FILE --key FILE --ca FILE [--domain DOMAIN]]]
//!       [--meta K=V]...
//!       [--preset local|fast|lan|wan] [--runtime tokio|smol|async-std] [--json]
//! agent --generate-secret FILE
//! ```
//!
//! The second form writes a new secret, for `--secret` on every node, and exits.
//!
//! On SIGTERM or ctrl-C the agent leaves the cluster gracefully and exits with 0. A second signal
//! stops the wait for the leave. The agent keeps running when stdin closes. It behaves the same on
//! every runtime, and only [`runtime`](crate::runtime) names them. It exits with 2 for a bad
//! argument and with 1 if the node cannot start, after printing one line on stderr. Warnings go to
//! stderr too.
//!
//! # Lines with `--json`
//!
//! Each line is one object. The first is `listening`, with the port that was bound, the id and the
//! epoch of this run. `at_ms` is in milliseconds since the process started. Each object takes one
//! line; the second is wrapped here.
//!
//! ```json
//! {"at_ms":2,"event":"listening","addr":"127.0.0.1:8001","id":1,"epoch":1785000000000}
//! {"at_ms":9,"event":"joined","id":2,"epoch":1785000000007,"incarnation":0,
//!  "addr":"127.0.0.1:8002","data_center":"eu-west"}
//! ```
//!
//! | `event` | further fields |
//! |---|---|
//! | `joined`, `suspected`, `recovered`, `died`, `left`, `updated` | `id`, `epoch`, `incarnation`, `addr`, `data_center`: the member as it is after the change; `died` also has `cause` and `observers` |
//! | `conflict` | `id`, and where its two claimants are: `known` and `other` |
//! | `waiting` | `addr`: an earlier run of this node was there, and does not answer |
//! | `unreached` | `addr`: others do not reach this node there, where it says it is |
//! | `unreachable` | as `joined`: the member lives, and its host refuses connections |
//! | `isolated`, `evicted` | |
//! | `quarantined` | `cause`: this node has taken itself out, because its link is bad |
//! | `readmitted` | |
//! | `foreign` | `addr`, `cluster`: a node of another cluster talks to this one, or was talked to; the name is null if it is not known |
//! | `lost` | `count`: events shed because nobody read stdout |
//! | `broadcast`, `message` | `from`, `text` |
//!
//! # Commands
//!
//! Each line is answered with one object, in order. `reply` names the command; a failed command has
//! `error` instead of its fields.
//!
//! | command | fields of the answer |
//! |---|---|
//! | `members` | `version`; `local` and each of `members`: `id`, `epoch`, `incarnation`, `state`, `addr`, `data_center`, `metadata` |
//! | `call ID TEXT` | `id`, `text` as the member echoed it, `round_trip_us`, `stamps`: before the call here, at the member, after it here |
//! | `select LEVEL` | `level`, `members`: ids. Levels: `none one two three quorum local-quorum each-quorum all` |
//! | `set K=V` | `metadata`, now; an empty `V` removes `K` |
//! | `broadcast TEXT` | `bytes` |
//! | `advertise ADDR` | `addr`: others reach this node there from now on |
//! | `now` | `stamp`: `micros.counter`, later ones sorting later as text; `micros`, `counter` |
//! | `stats` | what the node has counted; `membership`: what its membership machine has |
//! | `keys`, `install FILE`, `use KEY`, `remove KEY`, `require`, `reload` | `in_use`, `keys`, `is_transitional`, `peers`: `id`, `key`; `in_clear`, `uncertified`: ids; `refusals`: connections by reason |
//! | `leave` | `acked`, `needed`; then the process exits with 0 |
//!
//! Without `--json` the agent prints the same information as plain text.

pub mod args;
pub mod commands;
mod keys;
pub mod output;
pub mod services;

use std::error::Error;
use std::ffi::OsString;
use std::future::Future;
use std::io::{self, Write as _};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use async_channel::Receiver;
use chinwag::error::StartError;
use chinwag::{Node, Runtime, Secret, Watch};
use futures_lite::future::or;
use serde_json::Value;
use tracing_subscriber::filter::LevelFilter;

use args::{Args, Generate};
use commands::{Boxed, Ended, More};
use output::Output;
pub use services::{Echo, Greeter};

/// The time allowed for printing the last events, so that a stalled reader cannot block the exit.
const LAST_LINES_TIMEOUT: Duration = Duration::from_secs(1);

/// A started node with a watch of all its events, or the cause of its failure.
pub type Started = Result<(Node, Watch), Box<dyn Error>>;

/// Parses the command line `args`, has `start` create the node, and serves commands until the end.
pub fn main(
    args: impl IntoIterator<Item = OsString>,
    start: impl AsyncFnOnce(Args, Arc<dyn Runtime>) -> Started,
) -> ExitCode {
    let args: Vec<OsString> = args.into_iter().collect();
    if let Some(exit) = generate_secret(&args) {
        return exit;
    }

    let args = match Args::parse(args) {
        Ok(args) => args,
        Err(exit) => return exit,
    };
    // The plain agent has no extra commands.
    run(args, start, async |_, _| Ok(async |_: &str| None))
}

/// Writes a new secret if `args` contain `--generate-secret`, and then returns the exit code.
pub fn generate_secret(args: &[OsString]) -> Option<ExitCode> {
    let path = match Generate::parse(args)? {
        Ok(generate) => generate.generate_secret,
        Err(exit) => return Some(exit),
    };

    let written = Secret::generate().and_then(|secret| secret.write_new(path));
    Some(written.map_or_else(|error| failed(&error.to_string()), |()| ExitCode::SUCCESS))
}

/// Runs an agent with extra commands. `begin` is called once the node has started, and returns the
/// handler for those commands.
pub fn run<M: AsyncFn(&str) -> Option<Value>>(
    args: Args,
    start: impl AsyncFnOnce(Args, Arc<dyn Runtime>) -> Started,
    begin: impl AsyncFnOnce(&Node, &Output) -> Result<M, String>,
) -> ExitCode {
    let start: Start<'_> = Box::new(|args, runtime| Box::pin(start(args, runtime)));
    let begin: Begin<'_> = Box::new(|node, output| {
        Box::pin(async move { Ok(Box::new(begin(&node, &output).await?) as Box<dyn More>) })
    });
    run_boxed(args, start, begin)
}

type Start<'a> = Box<dyn FnOnce(Args, Arc<dyn Runtime>) -> Boxed<'a, Started> + 'a>;

type Begin<'a> =
    Box<dyn FnOnce(Node, Arc<Output>) -> Boxed<'a, Result<Box<dyn More + 'a>, String>> + 'a>;

/// [`run`] without type parameters, so that the agent is not compiled again for each example.
fn run_boxed(args: Args, start: Start<'_>, begin: Begin<'_>) -> ExitCode {
    // A demo kills its agents on purpose, and their warnings would clutter its output.
    if !args.tethered {
        let log = tracing_subscriber::fmt().with_writer(io::stderr).log_internal_errors(false);
        let _may_have_a_subscriber = log.with_max_level(LevelFilter::WARN).try_init();
    }
    match args.runtime.block_on(|runtime| live(args, runtime, start, begin)) {
        Ok(Ok(())) => ExitCode::SUCCESS,
        Ok(Err(reason)) => failed(&reason),
        Err(error) => failed(&format!("cannot start a runtime: {error}")),
    }
}

fn failed(reason: &str) -> ExitCode {
    // If stderr is closed, the exit code still reports the failure.
    let _ = writeln!(io::stderr(), "error: {reason}");
    ExitCode::FAILURE
}

async fn live(
    args: Args,
    runtime: Arc<dyn Runtime>,
    start: Start<'_>,
    begin: Begin<'_>,
) -> Result<(), String> {
    let termination =
        termination().map_err(|error| format!("cannot listen for signals: {error}"))?;
    let is_asked = async || _ = termination.recv().await;
    let output = Arc::new(Output::new(args.json, runtime.clone()));
    let is_tethered = args.tethered;
    let (node, watch) = start(args, runtime.clone()).await.map_err(|error| explain(&*error))?;
    output.listening(&node).await;

    let (handler_sender, handler) = async_channel::bounded(1);
    let mut reported = None;
    let set_up = async {
        _ = handler_sender.try_send(begin(node.clone(), output.clone()).await?);
        reported = Some(spawned(&*runtime, output::report(watch, output.clone())));
        Ok(())
    };
    let commands = async {
        let more = handler.recv().await.expect("the sender outlives this future");
        commands::serve(&node, &output, is_tethered, &*more).await
    };
    let asked = async {
        is_asked().await;
        Ended::Asked
    };
    let (stop_sender, stop) = async_channel::bounded(1);
    // A second signal, or the loss of the parent, ends the node without waiting for a leave.
    let interrupted = async {
        if or(commands, asked).await == Ended::Asked {
            _ = stop_sender.try_send(());
            is_asked().await;
        }
        Ok(())
    };
    let result = or(node.run(set_up, stop.recv()), interrupted).await;
    node.shutdown().await;
    if let Some(reported) = reported {
        // The watch ends when the node has shut down.
        or(reported, node.sleep(LAST_LINES_TIMEOUT)).await;
    }
    result.map_err(|error| error.to_string())
}

/// Runs `task` on the runtime, so that it can outlive the node. The returned future waits for its
/// end.
fn spawned(
    runtime: &dyn Runtime,
    task: impl Future<Output = ()> + Send + 'static,
) -> impl Future<Output = ()> {
    let (ends, ended) = async_channel::bounded::<()>(1);
    runtime.spawn(Box::pin(async move {
        task.await;
        drop(ends);
    }));
    async move { _ = ended.recv().await }
}

/// Returns the message for an error of the node's start.
fn explain(error: &(dyn Error + 'static)) -> String {
    match error.downcast_ref() {
        Some(StartError::NoAddress(addr)) => format!(
            "cannot listen on {addr}: others would not know where this node is; \
             name one address of this host"
        ),
        _ => error.to_string(),
    }
}

/// Returns a channel that receives one item for each SIGTERM or ctrl-C.
fn termination() -> Result<Receiver<()>, ctrlc::Error> {
    let (asks, is_asked) = async_channel::unbounded();
    ctrlc::set_handler(move || _ = asks.try_send(()))?;
    Ok(is_asked)
}
