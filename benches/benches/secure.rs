//! The bench `secure`, without peers.

use std::path::Path;

use chinwag_benches::secure;

fn main() {
    secure::main(&[], Path::new(env!("CARGO_BIN_EXE_rpc-child")));
}
