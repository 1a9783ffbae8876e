//! The node level of the simulator: it runs the production driver, with users' services, clients
//! and extensions, on virtual time and a virtual network.
//!
//! ```text
//!   cluster     processes, the fault plan, and the oracles
//!   engine      runs tasks and events, one at a time, on one thread
//!   handle      the access of a workload's tasks to the engine
//!   scheduler   the order in which tasks run
//!   tasks       the tasks and their wakers
//!   runtime     the Runtime of one simulated process
//!   program     the hook through which a program starts its own node
//!   supervisor  the settings of the process manager
//!   signals     the request to terminate
//!   waiting     the tasks in the report of a stuck story
//!   bridge      a tokio runtime for each process
//!   state       the scheduler, timers, sockets, disks and other parts, behind one lock
//!   environment the time, hosts, network and records that those parts share
//!   host        the clock, process and faults of one host
//!   events      the entries of the event queue
//!   timers      timers
//!   udp, tcp    sockets
//!   names       name look-ups
//!   crypto      deterministic TLS algorithms
//!   files       the files of a disk, and their damage in a power cut
//!   disks       disk access, latency and faults
//!   triggers    faults that wait for an act of a process
//!   observer    the hook through which programs report points and calls
//!   points      the counts of points, and the faults that they fire
//!   stalls      delays of single tasks
//!   diagnostics warnings, panics and losses that wait for their report
//!   activity    the program's lines in the report of a failure
//!   yields      the time that a yield of the story takes
//!   spin        the search for a task that never waits
//!   moment      seed, host and time for log lines
//!   faults      the engine's methods for faults
//! ```
//!
//! No async runtime is entered, unless a story asks for tokio. Code that needs another one
//! panics instead of using real time.

mod activity;
pub(crate) mod bridge;
mod cluster;
mod crypto;
mod diagnostics;
mod disks;
mod engine;
mod environment;
mod events;
mod faults;
pub(crate) mod files;
mod handle;
mod host;
mod moment;
mod names;
mod observer;
mod points;
mod program;
mod runtime;
mod scheduler;
mod signals;
mod spin;
mod stalls;
mod state;
mod supervisor;
mod tasks;
mod tcp;
mod timers;
mod triggers;
mod udp;
mod waiting;
mod yields;

pub use cluster::{Auditor, Boot, Cluster, Configure, Recording, Setup, Startup};
pub(crate) use cluster::{Hook, Obstacle, Program, Terminations};
pub(crate) use disks::Access;
pub use engine::Engine;
pub(crate) use engine::Inner;
pub use handle::EngineHandle;
pub use moment::Moment;
pub(crate) use runtime::{Virtual, VirtualTimer};
#[cfg(feature = "tokio")]
pub(crate) use runtime::{VirtualListener, VirtualStream};
pub(crate) use state::StackReport;
pub use supervisor::Supervisor;
pub(crate) use tasks::Unended;
pub use udp::Captured;
pub(crate) use waiting::owner;

#[cfg(test)]
mod tests;
