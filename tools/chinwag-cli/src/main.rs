//! The command-line tool `chinwag`. It is a guest of the cluster that it looks into.
#![forbid(unsafe_code)]

mod args;
mod commands;
mod keys;
mod load;
mod members;
mod output;
mod scene;
mod serve;
mod session;
mod store;
mod top;

use std::io::{self, Write as _};
use std::process::ExitCode;

use clap::{CommandFactory as _, Parser as _};
use tokio::runtime::Runtime;

use args::{Args, Command, Keys};
use session::{Failure, Session};

fn main() -> ExitCode {
    let args = Args::parse();
    let ended = Runtime::new().map_err(Failure::System).and_then(|runtime| {
        let ended = runtime.block_on(run(args));
        // A resolver that does not answer keeps a thread, and must not keep the process.
        runtime.shutdown_background();
        ended
    });
    match ended {
        Ok(()) => ExitCode::SUCCESS,
        // Whoever reads the output has read enough, as `head` does.
        Err(Failure::System(error)) if error.kind() == io::ErrorKind::BrokenPipe => {
            ExitCode::SUCCESS
        }
        Err(failure) => {
            // One line, whatever a member has written into it. Without a stderr the exit code has
            // to do.
            let line = output::printable(&failure.to_string().replace('\n', " "));
            let _ = writeln!(io::stderr(), "error: {line}");
            failure.exit_code()
        }
    }
}

async fn run(args: Args) -> Result<(), Failure> {
    // These need no cluster.
    match &args.command {
        Command::Completions { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(*shell, &mut Args::command(), "chinwag", &mut script);
            return output::bytes(&script);
        }
        Command::Keys(Keys::Generate { file }) => return keys::generate(file, args.json),
        Command::Top => top::check_terminal()?,
        _ => {}
    }
    let session = Session::begin(&args).await?;
    match args.command {
        Command::Members => members::list(&session).await,
        Command::Watch => members::watch(&session).await,
        Command::Top => top::run(&session).await,
        Command::Serve { listen } => serve::run(session, listen).await,
        Command::Why { id } => commands::why(&session, id.into()).await,
        Command::Ping { id, count } => commands::ping(&session, id.into(), count).await,
        Command::Stats { id } => commands::stats(&session, id.into()).await,
        Command::Evict { id } => commands::evict(&session, id.into()).await,
        Command::Leave { id } => commands::leave(&session, id.into()).await,
        Command::Call { id, service, method, body } => {
            commands::call(&session, id.into(), (service, method), body).await
        }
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
