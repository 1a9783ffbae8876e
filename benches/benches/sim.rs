//! The bench `sim`, without peers.

use chinwag_benches::sim;

fn main() {
    sim::main(&sim::Peers::default());
}
