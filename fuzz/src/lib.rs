//! What chinwag's fuzz targets do with their bytes: each a library function, so that stable `cargo
//! test -p chinwag-fuzz` replays what is kept, seeds and past crashes, without a fuzzer.
//!
//! ```text
//!   datagram            anything on both planes of a node; a twin gets only what passes the checks
//!   membership_ops      claims, verbs, timers, against a reference model
//!   claims              claims alone against that model, in `tests/claims.rs` and not a target
//!   connection_bytes    a peer that may say anything, to one connection
//!   connection_ops      two connections, with the stream split anywhere and not split
//!   channel             one-way messages over connections that stall, overlap and break
//!   endpoint            a connection table under any inputs; three endpoints on a bad network
//!   schedule            a fuzzer's bytes as everything that the simulator leaves to chance
//!   seal                two nodes that seal datagrams, and a network that repeats and changes them
//!   tls_stream          both ends of an encrypted stream, and an attacker between them
//!   store_merge         one history of writes and purges, in any order, on replicas of the store
//!                       and on a naive model
//!   store_lies          honest replicas of the store, and one whose every word is drawn
//!   leases              voters and holders under late messages, restarts and wrong clocks
//!   view                any bytes as an archive
//!   hlc                 both clocks against one in wide integers
//!   wire_roundtrip      any bytes as a payload, against a second codec
//!
//!   input               numbers out of bytes
//!   packet, forge, stream    payloads and frames by hand
//! ```
//!
//! `docs/testing.md` says how to run the targets, and how to keep what they find.
#![forbid(unsafe_code)]

pub mod channel;
pub mod claims;
pub mod connection_bytes;
pub mod connection_ops;
pub mod coverage;
pub mod datagram;
pub mod endpoint;
pub mod forge;
pub mod hlc;
pub mod input;
pub mod kept;
pub mod leases;
pub mod membership_ops;
pub mod model;
pub mod packet;
pub mod schedule;
pub mod seal;
pub mod store_lies;
pub mod store_merge;
pub mod stream;
pub mod tls_stream;
pub mod traces;
pub mod view;
pub mod wire_roundtrip;

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use peak_alloc::PeakAlloc;

/// The allocator of every program here: it counts, for [`connection_bytes`] and [`tls_stream`].
#[global_allocator]
static ALLOCATED: PeakAlloc = PeakAlloc;

/// A target's name and what it does with an input.
pub type Target = (&'static str, fn(&[u8]));

/// The list of all fuzz targets.
pub const TARGETS: [Target; 15] = [
    ("channel", |data| _ = channel::run(data)),
    ("connection_bytes", |data| connection_bytes::run(data, allocated)),
    ("connection_ops", connection_ops::run),
    ("datagram", datagram::run),
    ("endpoint", |data| _ = endpoint::run(data)),
    ("hlc", hlc::run),
    ("leases", |data| _ = leases::run(data)),
    ("membership_ops", |data| _ = membership_ops::run(data)),
    ("schedule", |data| _ = schedule::run(data)),
    ("seal", seal::run),
    ("store_lies", store_lies::run),
    ("store_merge", store_merge::run),
    ("tls_stream", |data| _ = tls_stream::run(data, allocated)),
    ("view", view::run),
    ("wire_roundtrip", wire_roundtrip::run),
];

/// Bytes that this process has allocated at present, on all its threads.
pub fn allocated() -> usize {
    ALLOCATED.current_usage()
}

/// Whether stories are printed as they go, for whoever reads a failing one: `replay` sets it.
pub static IS_VERBOSE: AtomicBool = AtomicBool::new(false);

/// Says one line of a story, if stories are printed.
#[expect(clippy::print_stderr, reason = "only where somebody has asked for it")]
fn log(line: impl FnOnce() -> String) {
    if IS_VERBOSE.load(Relaxed) {
        eprintln!("{}", line());
    }
}
