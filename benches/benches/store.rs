//! The bench `store`, without peers.

use chinwag_benches::store;

fn main() -> Result<(), store::Fault> {
    store::main(&[])
}
