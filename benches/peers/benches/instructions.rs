//! The bench `instructions`, beside the peers.

use std::path::Path;
use std::process::ExitCode;

use chinwag_benches::instructions;
use chinwag_peer_benches::membership::PEERS;

fn main() -> ExitCode {
    instructions::main(&PEERS, Path::new(env!("CARGO_TARGET_TMPDIR")))
}
