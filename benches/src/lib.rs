//! The benchmarks of chinwag. `benches/run` runs them all and writes `benches/RESULTS.md`.
//! `cargo bench -p chinwag-benches` runs one with these options:
//!
//! ```text
//!   --bench core          operations of the core that no peer has
//!   --bench clock         stamps                                           `clock`
//!   --bench membership    nodes and clusters                               `membership`, `cluster`
//!   --bench detection     how soon clusters detect a failure               `detection`
//!   --bench rpc           calls over sockets, beside a minimal baseline    `rpc`
//!   --bench network       a far peer, bulk data and a sick member          `network`
//!   --bench secure        the overhead of encryption                       `secure`
//!   --bench sim           how fast virtual clusters run                    `sim`
//!   --bench store         writes to three replicas                         `store`
//!   --bench leases        how soon slots have new holders
//!   --bench share         entries and topics                               `share`
//!   --bench growth        each feature at a usual size and at ten times that
//!   --bench instructions  instructions of single cases, by callgrind       `instructions`
//!
//!   args                  the options of every bench
//!   machines              chinwag's machines, with scripted peers
//!   harness               criterion, for single operations
//!   table                 what every bench writes with `--json FILE`
//!   NAME-child            one contender in a process of its own: allocations, memory
//!   benchmarks            makes the page and its plots of those files      src/bin/benchmarks
//! ```
//!
//! A *peer* is another project that chinwag is compared with. This package depends on none. A bench
//! that has peers is a function `main` in the module on the right, which takes their rows. The
//! workspace `benches/peers` passes them, in benches of the same names:
//!
//! ```text
//!   cargo bench --manifest-path benches/peers/Cargo.toml --bench rpc
//! ```
#![forbid(unsafe_code)]

pub mod args;
pub mod clock;
pub mod cluster;
pub mod detection;
pub mod harness;
pub mod instructions;
pub mod machines;
pub mod membership;
pub mod network;
pub mod rpc;
pub mod secure;
pub mod share;
pub mod sim;
pub mod store;
pub mod table;
