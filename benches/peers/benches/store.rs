//! The bench `store`, beside the peers.

use chinwag_benches::store;
use chinwag_peer_benches::store::PEERS;

fn main() -> Result<(), store::Fault> {
    store::main(PEERS)
}
