//! The bench `membership`, beside the peers.

use std::path::Path;

use chinwag_benches::membership;
use chinwag_peer_benches::membership::PEERS;

fn main() {
    membership::main(&PEERS, Path::new(env!("CARGO_BIN_EXE_peers-membership-child")));
}
