//! The bench `clock`, beside the peers.

use chinwag_benches::clock;
use chinwag_peer_benches::clock::PEERS;

fn main() {
    clock::main(&PEERS);
}
