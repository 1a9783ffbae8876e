//! Calls over loopback TCP: the contenders, and how they are measured.
//!
//! ```text
//!   Setup            servers, and so many connections to them     floor, pingpong, node, peers
//!     Caller         one caller's call: an echo of so many bytes, whose answer is checked
//!   Contender        a setup that runs, type forgotten             contender
//!   measure          latency, throughput, CPU of one contender for a while
//!   mesh             eight nodes that all call each other
//!   counted          a fixed number of calls, for callgrind
//!   plan             rounds in which all contenders take turns
//!   tables           a table for each metric
//! ```
//!
//! Clients and servers share the process and the runtime's threads, two but where a contender says
//! otherwise: what is compared is the work of a call on both sides, in the same minute on the same
//! host.

mod contender;
mod counted;
mod floor;
mod measure;
mod mesh;
mod node;
#[cfg(feature = "peers")]
mod peers;
mod pingpong;
mod plan;
mod tables;

pub use contender::{Contender, Kind};
pub use counted::remote_calls;
pub use measure::{Throughput, peak_memory};
pub use mesh::Mesh;
pub use node::local_calls;
pub use plan::{Only, Plan};

/// Bytes of a small payload, of one that still fits a small frame, of a large one, and of a very
/// large one.
pub const SIZES: [usize; 4] = [32, 1_024, 64 * 1_024, 1_024 * 1_024];

/// Connections of every setup: cells on one connection use the first.
pub const CONNECTIONS: usize = 4;

/// Calls in flight on each connection, less where that would be more than 64 MiB of payload on all
/// of them.
pub fn in_flight(size: usize, connections: usize) -> usize {
    64.min((64 << 20) / size / connections)
}
