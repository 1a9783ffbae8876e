//! chinwag's fuzz targets. Each is a library function, so that `cargo test` can run it on the kept
//! inputs without a fuzzer.
//!
//! ```text
//!   datagram            any payloads to one node; invalid ones must have no effect
//!   membership_ops      claims, API calls and timeouts, against a reference model
//!   connection_bytes    any bytes from a hostile peer, to one connection
//!   connection_ops      two connections, with the stream split anywhere and not split
//!   channel             one-way messages over connections that stall, overlap and break
//!   drain               a leave whose work, guards and peers come and go at any time
//!   endpoint            a connection table under any inputs; three endpoints on a bad network
//!   stack               three whole nodes, whose drivers and users do anything in any order
//!   guest               any frames with a guest's certificate, to nodes with a store and Raft
//!   schedule            the input as every random choice of the simulator
//!   seal                two nodes that seal datagrams, and a network that repeats and changes them
//!   tls_stream          both ends of an encrypted stream, and an attacker between them
//!   store_merge         one history of writes and purges, in any order, on replicas of the store
//!                       and on a naive model
//!   store_lies          honest replicas of the store, and one whose messages come from the input
//!   journal_open        a store's file with damaged or forged records
//!   leases              voters and holders under late messages, restarts and wrong clocks
//!   view                any bytes as an archive
//!   hlc                 both hybrid clocks against a reference in 128-bit integers
//!   wire_roundtrip      any bytes as a payload, against a second codec
//!
//!   input               reads numbers from an input
//!   kept                reads and writes the inputs that the repository keeps
//!   packet, forge, stream    encode payloads and frames without the code under test
//! ```
//!
//! `docs/fuzzing.md` says how to run the targets, and how to keep what they find.
#![forbid(unsafe_code)]

pub mod channel;
pub mod connection_bytes;
pub mod connection_ops;
pub mod coverage;
pub mod datagram;
pub mod drain;
pub mod endpoint;
pub mod forge;
pub mod guest;
pub mod hlc;
pub mod input;
pub mod journal_open;
pub mod kept;
pub mod leases;
pub mod membership_ops;
pub mod model;
pub mod packet;
pub mod schedule;
pub mod seal;
pub mod stack;
pub mod store_lies;
pub mod store_merge;
pub mod stream;
pub mod tls_stream;
pub mod traces;
pub mod view;
pub mod wire_roundtrip;

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use peak_alloc::PeakAlloc;

/// The global allocator, which counts bytes for [`connection_bytes`] and [`tls_stream`].
#[global_allocator]
static ALLOCATED: PeakAlloc = PeakAlloc;

/// A target's name, and the function that runs one input.
pub type Target = (&'static str, fn(&[u8]));

/// The list of all fuzz targets.
pub const TARGETS: [Target; 19] = [
    ("channel", |data| _ = channel::run(data)),
    ("connection_bytes", |data| connection_bytes::run(data, allocated)),
    ("connection_ops", connection_ops::run),
    ("datagram", datagram::run),
    ("drain", drain::run),
    ("endpoint", |data| _ = endpoint::run(data)),
    ("guest", |data| _ = guest::run(data)),
    ("hlc", hlc::run),
    ("journal_open", journal_open::run),
    ("leases", |data| _ = leases::run(data)),
    ("membership_ops", |data| _ = membership_ops::run(data)),
    ("schedule", |data| _ = schedule::run(data)),
    ("seal", seal::run),
    ("stack", |data| _ = stack::run(data)),
    ("store_lies", store_lies::run),
    ("store_merge", store_merge::run),
    ("tls_stream", |data| _ = tls_stream::run(data, allocated)),
    ("view", view::run),
    ("wire_roundtrip", wire_roundtrip::run),
];

/// Returns the bytes that are allocated at present, by all threads of this process.
pub fn allocated() -> usize {
    ALLOCATED.current_usage()
}

/// Whether targets print each step. `replay` sets it.
pub static IS_VERBOSE: AtomicBool = AtomicBool::new(false);

/// Prints one line to stderr, if `IS_VERBOSE` is set.
#[expect(clippy::print_stderr, reason = "only where somebody has asked for it")]
fn log(line: impl FnOnce() -> String) {
    if IS_VERBOSE.load(Relaxed) {
        eprintln!("{}", line());
    }
}
