//! Calls over loopback TCP: the contenders, and how they are measured.
//!
//! ```text
//!   Setup            servers, and the connections to them         floor, pingpong, node, peers
//!     Caller         one caller's call: an echo of a given size, whose answer is checked
//!   Contender        a running setup, type-erased                 contender
//!   measure          latency, throughput, CPU of one contender for a while
//!   mesh             eight nodes that all call each other
//!   balanced         a generated client that spreads calls over four servers
//!   taught           the call that the guides teach, beside the best case
//!   orders           structured messages that are read in place, kept or relayed
//!   choosing         the ways to choose a member, for callgrind
//!   counted          a fixed number of calls, for callgrind
//!   plan             rounds in which all contenders take turns
//!   tables           a table for each metric
//! ```
//!
//! Clients and servers share one process and runtime, with two threads unless a contender says
//! otherwise. The figures cover both sides of a call, measured in the same minute on the same host.

mod balanced;
mod choosing;
mod contender;
mod counted;
mod floor;
mod measure;
mod mesh;
mod node;
mod orders;
#[cfg(feature = "peers")]
mod peers;
mod pingpong;
mod plan;
mod tables;
mod taught;

pub use choosing::Choosing;
pub use contender::{Contender, Kind};
pub use counted::remote_calls;
pub use measure::{Throughput, peak_memory};
pub use mesh::Mesh;
pub use node::local_calls;
pub use plan::{Only, Plan};
pub use taught::{TAUGHT, taught_calls};

/// The payload sizes in bytes. The second still fits a small frame.
pub const SIZES: [usize; 4] = [32, 1_024, 64 * 1_024, 1_024 * 1_024];

/// The number of connections of each setup. Single-connection measurements use the first.
pub const CONNECTIONS: usize = 4;

/// Returns the calls in flight per connection: 64, or fewer to keep all payloads within 64 MiB.
pub fn in_flight(size: usize, connections: usize) -> usize {
    64.min((64 << 20) / size / connections)
}
