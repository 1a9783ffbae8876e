//! The bench `secure`, beside the peers.

use std::path::Path;

use chinwag_benches::secure;
use chinwag_peer_benches::secure::PEERS;

fn main() {
    secure::main(PEERS, Path::new(env!("CARGO_BIN_EXE_peers-rpc-child")));
}
