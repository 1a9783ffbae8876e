//! The bench `rpc`, without peers.

use std::path::Path;

use chinwag_benches::rpc;

fn main() {
    rpc::main(&rpc::Peers::default(), Path::new(env!("CARGO_BIN_EXE_rpc-child")));
}
