//! The bench `membership`, without peers.

use std::path::Path;

use chinwag_benches::membership;

fn main() {
    membership::main(
        &membership::Peers::default(),
        Path::new(env!("CARGO_BIN_EXE_membership-child")),
    );
}
