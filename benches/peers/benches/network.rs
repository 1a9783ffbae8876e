//! The bench `network`, beside the peers.

use chinwag_benches::network;
use chinwag_peer_benches::network::PEERS;

fn main() {
    network::main(PEERS);
}
