//! Three processes form a cluster, lose one to `kill -9`, take it back, and see one leave:
//! `cargo run --example quickstart`.
//!
//! `-- --runtime smol` or `async-std` chooses another runtime. With `-- --stay`, two nodes keep
//! running until ctrl-C, for other programs to join.
//!
//! `demo.rs` starts this program three times as `quickstart agent ..`, and sends them commands.

mod demo;

use std::process::ExitCode;
use std::sync::Arc;

use chinwag::admin::Admin;
use chinwag::{Node, Runtime};
use chinwag_agent::agent::args::Args;
use chinwag_agent::agent::{self, Echo, Greeter, Started};
use chinwag_agent::process::Program;

/// Starts the node of this process. It joins its seeds in the background.
async fn start(args: Args, runtime: Arc<dyn Runtime>) -> Started {
    let builder = Node::builder(args.id, args.listen).cluster(&args.cluster).seeds(&args.seeds);
    let (node, events) = args.apply_options(builder)?.start_watched_on(runtime).await?;
    node.add_service(Echo::new(node.clock()))?;
    node.add_service(Greeter)?;
    node.add_extension(Admin::default()).await?; // answers the command-line tool `chinwag`
    Ok((node, events))
}

fn main() -> ExitCode {
    let args = std::env::args_os;
    if args().nth(1).is_some_and(|first| first == "agent") {
        agent::main(args().skip(1), start)
    } else {
        demo::main(Program::this_as("agent"), args())
    }
}
