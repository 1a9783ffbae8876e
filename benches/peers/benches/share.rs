//! The bench `share`, beside the peers.

use std::path::Path;

use chinwag_benches::share;
use chinwag_peer_benches::share::PEERS;

fn main() -> Result<(), share::Failure> {
    share::main(PEERS, Path::new(env!("CARGO_BIN_EXE_peers-share-child")))
}
