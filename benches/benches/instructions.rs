//! The bench `instructions`, without peers.

use std::path::Path;
use std::process::ExitCode;

use chinwag_benches::{instructions, membership};

fn main() -> ExitCode {
    instructions::main(&membership::Peers::default(), Path::new(env!("CARGO_TARGET_TMPDIR")))
}
