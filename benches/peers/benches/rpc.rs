//! The bench `rpc`, beside the peers.

use std::path::Path;

use chinwag_benches::rpc;
use chinwag_peer_benches::rpc::PEERS;

fn main() {
    rpc::main(&PEERS, Path::new(env!("CARGO_BIN_EXE_peers-rpc-child")));
}
