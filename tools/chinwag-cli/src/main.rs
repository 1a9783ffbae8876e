//! The command-line tool `chinwag`. It connects to a cluster as a guest.
#![forbid(unsafe_code)]

mod args;
mod commands;
mod connect;
mod contact;
mod gone;
mod headers;
mod init;
mod keys;
mod leases;
mod load;
mod members;
mod names;
mod output;
mod raft;
mod scene;
mod serve;
mod session;
mod status;
mod store;
mod top;
mod watch;
mod who;

use std::io::{self, Write as _};
use std::process::ExitCode;

use tokio::runtime::Runtime;
use tokio::time::Instant;

use args::{Args, Command, Keys};
use session::{Failure, Session};

fn main() -> ExitCode {
    let args = Args::read();
    let ended = Runtime::new().map_err(Failure::System).and_then(|runtime| {
        let ended = runtime.block_on(run(args));
        // A hung DNS look-up blocks a thread, and must not delay the exit.
        runtime.shutdown_background();
        ended
    });
    match ended {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            // Print one line, even if a member's message has several. If stderr is closed, the exit
            // code still reports the failure.
            let line = output::printable(&failure.to_string().replace('\n', " "));
            let _ = writeln!(io::stderr(), "error: {line}");
            failure.exit_code()
        }
    }
}

async fn run(args: Args) -> Result<(), Failure> {
    // These commands and checks need no cluster, so they run before connecting.
    match &args.command {
        Command::Completions { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(*shell, &mut Args::grammar(), "chinwag", &mut script);
            return output::bytes(&script);
        }
        Command::Keys(Keys::Generate { file }) => return keys::generate(file, args.json),
        Command::Top => top::check_terminal()?,
        _ => {}
    }
    args.warn_of_seeds();
    let begun = Instant::now();
    let session = Session::begin(&args).await.inspect_err(|_| args.warn_of_typos())?;
    match args.command {
        Command::Status { without } => status::run(&session, &without).await,
        Command::Init { wait } => init::run(&session, begun, wait).await,
        Command::Members { states } => members::list(&session, &states).await,
        Command::Watch => watch::run(&session).await,
        Command::Top => top::run(&session).await,
        Command::Serve { listen } => serve::run(&session, listen).await,
        Command::Why { member } => commands::why(&session, &member).await,
        Command::Ping { member, count } => commands::ping(&session, &member, count).await,
        Command::Stats { member } => commands::stats(&session, &member).await,
        Command::Evict { member, force } => commands::evict(&session, &member, force).await,
        Command::Leave { member, force } => commands::leave(&session, &member, force).await,
        Command::Call { member, service, method, body } => {
            commands::call(&session, &member, (service, method), body).await
        }
        Command::Leases { lease } => leases::run(&session, lease.as_deref()).await,
        Command::Raft(command) => raft::run(&session, command).await,
        Command::Store(command) => store::run(&session, command).await,
        Command::Keys(Keys::List) => keys::list(&session).await,
        Command::Keys(Keys::Install { file }) => keys::install(&session, &file).await,
        Command::Keys(Keys::Use { key }) => keys::switch(&session, key).await,
        Command::Keys(Keys::Remove { key, ignore_dead }) => {
            keys::remove(&session, key, ignore_dead).await
        }
        Command::Completions { .. } | Command::Keys(Keys::Generate { .. }) => Ok(()),
    }
}
