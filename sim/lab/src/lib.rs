//! The laboratory: the searches and experiments that test and measure chinwag itself, on top of the
//! simulator. It is not published. Its program is `chinwag-sim`, and `sim/REFERENCE.md` has
//! examples.
//!
//! ```text
//! cargo run --release -p chinwag-lab -- explore
//! ```
//!
//! A layer imports only those below it.
//!
//! ```text
//!   cli           the command-line program
//!   experiments   measurements; exhaustive searches of small clusters and of connections
//!   search        runs of a scenario under many seeds; the files that replay a failure
//!   workload      the node level: simulated users of whole nodes, with calls and streams
//!   ledger        records and checks all calls of the workload
//!   protocol      the protocol level: only the membership state machines
//!   checker       further oracles (invariant checks), and defects to test all oracles
//!   timers        one deadline for each state machine
//! ```
#![forbid(unsafe_code)]

pub mod checker;
pub mod experiments;
mod ledger;
pub mod protocol;
pub mod search;
pub mod timers;
mod workload;

pub use ledger::Calls;
