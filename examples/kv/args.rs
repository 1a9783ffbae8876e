//! The command line of `kv`.

use std::ffi::OsString;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::process::ExitCode;

use chinwag_agent::agent::args::{Args, parsed};
use chinwag_agent::agent::generate_secret;
use clap::Parser;

/// The two ways to run the program.
pub(super) enum Mode {
    Node(Box<NodeArgs>),
    /// The demo, with the command line without `--demo`.
    Demo(Vec<OsString>),
}

/// One node of a replicated store, as a process.
///
/// Takes commands as lines on stdin: put KEY TEXT, get KEY, delete KEY, fill COUNT, at LEVEL,
/// export FILE, import FILE, contents, and those of an agent. With `--demo`, three of them run a
/// story.
#[derive(Debug, Parser)]
#[command(name = "kv")]
pub(super) struct NodeArgs {
    #[command(flatten)]
    pub(super) agent: Args,
    /// Where the documents are kept; without it, in memory
    #[arg(long, value_name = "FILE")]
    pub(super) data: Option<PathBuf>,
    /// The number of replicas that found the store, and that quorums assume; needed with `--seed`
    #[arg(long, value_name = "N")]
    pub(super) replicas_at_least: Option<NonZeroUsize>,
}

/// Parses the command line. After an error, `--help` or `--generate-secret`, returns the exit code.
pub(super) fn parse() -> Result<Mode, ExitCode> {
    let mut args = Vec::from_iter(std::env::args_os());
    // The demo starts its nodes as `kv node ..`.
    if args.get(1).is_some_and(|first| first == "node") {
        args.remove(1);
    } else if args.iter().any(|arg| arg == "--demo") {
        args.retain(|arg| arg != "--demo");
        return Ok(Mode::Demo(args));
    }

    if let Some(exit) = generate_secret(&args) {
        return Err(exit);
    }
    parsed(NodeArgs::try_parse_from(args)).map(|args| Mode::Node(Box::new(args)))
}
