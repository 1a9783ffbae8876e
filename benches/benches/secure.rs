//! `cargo bench -p chinwag-benches --bench secure [-- --quick] [--json FILE]`: a sealed datagram
//! beside the bare algorithm, and the time and memory of an encrypted connection.

use std::path::Path;

use chinwag_benches::harness::Harness;
use chinwag_benches::secure::{datagrams, handshakes, memory, refusals};

fn main() {
    let (common, mut harness) = Harness::from_args();
    let mut tables = Vec::from([datagrams, refusals, handshakes].map(|table| table(&mut harness)));
    tables.push(memory(Path::new(env!("CARGO_BIN_EXE_rpc-child"))));
    common.report(tables);
}
