//! Calls over loopback TCP: the contenders, and how they are measured.
//!
//! ```text
//!   Setup            servers, and the connections to them         floor, pingpong, node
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
//!   child            allocations and memory, in a process of its own
//!   tables           a table for each metric
//! ```
//!
//! Clients and servers share one process and runtime, with two threads unless a contender says
//! otherwise. The figures cover both sides of a call, measured in the same minute on the same host.

pub mod balanced;
mod bench;
pub mod child;
mod choosing;
mod contender;
mod counted;
mod floor;
mod measure;
pub mod mesh;
mod node;
pub mod orders;
mod pingpong;
mod plan;
mod tables;
mod taught;

pub use bench::main;
pub use choosing::Choosing;
pub use contender::{Caller, Contender, Kind, Row, Setup, on_tokio, typed_on};
pub(crate) use counted::COUNTED;
pub use floor::{Plain, Tls, Wire};
pub use measure::Throughput;
pub use node::local_calls;
pub use taught::{TAUGHT, taught_calls};

/// The payload sizes in bytes. The second still fits a small frame.
pub const SIZES: [usize; 4] = [32, 1_024, 64 * 1_024, 1_024 * 1_024];

/// The number of connections of each setup. Single-connection measurements use the first.
pub const CONNECTIONS: usize = 4;

/// The rows that follow those of this package in each table.
#[derive(Clone, Copy, Default)]
pub struct Peers {
    /// The rows of the echo.
    pub kinds: &'static [Kind],
    /// The rows of the [`mesh`].
    pub meshes: &'static [Row],
    /// The rows of [`balanced`] calls.
    pub balanced: &'static [Row],
    /// The rows of the call that the guides teach.
    pub taught: &'static [Row],
    /// The rows of [`orders`].
    pub orders: &'static [Row<orders::Measure>],
}

impl Peers {
    /// Returns all rows of the echo, in the order of the tables.
    fn every_kind(&self) -> impl Iterator<Item = Kind> {
        Kind::OWN.iter().chain(self.kinds).copied()
    }

    /// Returns the row of the echo that has this name on the command line.
    fn kind_named(&self, name: &str) -> Option<Kind> {
        self.every_kind().find(|kind| kind.name == name)
    }

    /// Returns all rows of the mesh, in the order of the tables.
    fn every_mesh(&self) -> impl Iterator<Item = &'static Row> {
        mesh::ROWS.iter().chain(self.meshes)
    }
}

/// Returns the calls in flight per connection: 64, or fewer to keep all payloads within 64 MiB.
pub fn in_flight(size: usize, connections: usize) -> usize {
    64.min((64 << 20) / size / connections)
}
