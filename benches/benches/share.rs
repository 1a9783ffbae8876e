//! The bench `share`, without peers.

use std::path::Path;

use chinwag_benches::share;

fn main() -> Result<(), share::Failure> {
    share::main(&[], Path::new(env!("CARGO_BIN_EXE_share-child")))
}
