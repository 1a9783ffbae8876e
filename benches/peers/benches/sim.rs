//! The bench `sim`, beside the peers.

use chinwag_benches::sim;
use chinwag_peer_benches::sim::PEERS;

fn main() {
    sim::main(&PEERS);
}
