//! `cargo bench -p chinwag-benches --bench secure [-- --quick] [--json FILE]`: what encryption
//! costs: a sealed datagram beside the bare algorithm, calls beside those in clear, what a
//! connection takes to begin and to keep. About half a minute.

use std::path::Path;
use std::time::Duration;

use chinwag_benches::args::Common;
use chinwag_benches::secure::{calls, datagrams, handshakes, memory, refusals};
use clap::Parser;

#[derive(Parser)]
#[command(about = "Encryption, beside none")]
struct Args {
    #[command(flatten)]
    common: Common,
}

fn main() {
    let Args { common } = Args::parse();
    let (rounds, millis) = match (common.test, common.quick) {
        (true, _) => (1, 2),
        (_, true) => (3, 40),
        _ => (9, 100),
    };
    let mut tables = vec![datagrams(common.pace()), refusals(common.pace())];
    tables.extend(calls(rounds, Duration::from_millis(millis)));
    tables.push(handshakes(common.pace()));
    tables.push(memory(Path::new(env!("CARGO_BIN_EXE_rpc-child"))));
    common.report(tables);
}
