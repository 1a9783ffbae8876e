//! One interactive node: `cargo run --example agent -- --id 1 --listen 127.0.0.1:8001`.
//!
//! `src/agent.rs` lists its flags, commands and events.

use std::process::ExitCode;
use std::sync::Arc;

use chinwag::admin::Admin;
use chinwag::{Node, Runtime};
use chinwag_agent::agent::args::Args;
use chinwag_agent::agent::{self, Echo, Greeter, Started};

/// Starts the node of this process. It joins its seeds in the background.
async fn start(args: Args, runtime: Arc<dyn Runtime>) -> Started {
    let builder = Node::builder(args.id, args.listen).cluster(&args.cluster).seeds(&args.seeds);
    let (node, events) = args.apply_options(builder)?.start_watched_on(runtime).await?;
    node.add_service(Echo::new(node.clock()))?;
    node.add_service(Greeter)?;
    node.add_extension(Admin::default()).await?; // answers the command-line tool `chinwag`
    Ok((node, events))
}

pub(crate) fn main() -> ExitCode {
    agent::main(std::env::args_os(), start)
}
