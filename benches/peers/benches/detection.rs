//! The bench `detection`, beside the peers.

use chinwag_benches::detection;
use chinwag_peer_benches::detection::PEERS;

fn main() {
    detection::main(PEERS);
}
