//! The node level: the driver that ships, users' services, clients and extensions, on virtual time
//! and a virtual network.
//!
//! ```text
//!   workload    what users do: calls, streams, and habits that are no help
//!   ledger      the books of all calls
//!   cluster     processes, the plan, the oracles that watch
//!   engine      runs tasks and events, one at a time, on one thread
//!   tasks       who was woken, and who runs next
//!   runtime     impl Runtime: what a process sees
//!   clear       since when nothing disturbs calls
//!   state       hosts, timers, what happens next
//!   udp, tcp    sockets
//!   names       what look-ups find
//!   crypto      algorithms for encrypted streams that repeat
//!   files       what a disk holds, and what a power cut leaves of it
//!   disks       who may use a disk, and how long that takes
//!   moment      seed, host and time for log lines
//!   faults      what goes wrong with hosts
//! ```
//!
//! No runtime of the outside is entered, so what asks for one (a stray `tokio::time::sleep`) panics
//! instead of letting real time in.

// Its code belongs to the layer `search`. Only its public path is here.
#[cfg(feature = "lab")]
#[path = "../search/at_node_level.rs"]
mod at_node_level;
#[cfg(feature = "lab")]
mod clear;
mod cluster;
mod crypto;
mod disks;
mod engine;
mod faults;
pub(crate) mod files;
#[cfg(feature = "lab")]
pub(crate) mod ledger;
mod moment;
mod names;
mod runtime;
mod state;
mod tasks;
mod tcp;
mod udp;
#[cfg(feature = "lab")]
pub(crate) mod workload;

#[cfg(feature = "lab")]
pub use at_node_level::{run, run_with};
pub(crate) use cluster::{Boot, Cluster, Configure, Hook, Setup};
pub(crate) use disks::Access;
pub use engine::Engine;
pub(crate) use engine::{Inner, message};
#[cfg(feature = "lab")]
pub use ledger::Calls;
pub use moment::Moment;
pub(crate) use runtime::{Virtual, VirtualTimer};
pub(crate) use tasks::Unended;
pub use udp::Captured;

#[cfg(test)]
mod tests;
