//! The bench `detection`, without peers.

use chinwag_benches::detection;

fn main() {
    detection::main(&[]);
}
