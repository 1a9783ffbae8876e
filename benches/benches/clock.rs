//! The bench `clock`, without peers.

use chinwag_benches::clock;

fn main() {
    clock::main(&clock::Peers::default());
}
