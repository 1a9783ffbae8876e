//! The bench `network`, without peers.

use chinwag_benches::network;

fn main() {
    network::main(&[]);
}
