//! The benchmarks of chinwag. `benches/run` runs them all and writes `benches/RESULTS.md`.
//! `cargo bench -p chinwag-benches` runs one with these options:
//!
//! ```text
//!   --bench core          operations of the core that no peer has
//!   --bench clock         stamps, beside other clocks
//!   --bench membership    nodes and clusters, beside other projects        `membership`, `cluster`
//!   --bench detection     how soon clusters detect a failure               `detection`
//!   --bench rpc           calls over sockets, beside a minimal baseline    `rpc`
//!   --bench secure        the overhead of encryption                       `secure`
//!   --bench sim           how fast virtual clusters run
//!   --bench store         writes to three replicas, beside datacake's      `store`
//!   --bench leases        how soon slots have new holders
//!   --bench share         entries and topics, beside chitchat
//!   --bench growth        each feature at a usual size and at ten times that
//!   --bench instructions  instructions of single cases, by callgrind
//!
//!   args                  the options of every bench
//!   machines              chinwag's machines, with scripted peers
//!   harness               criterion, for single operations
//!   table                 what every bench writes with `--json FILE`
//!   rpc-child, membership-child    one contender in a process of its own: allocations, memory
//!   benchmarks            makes the page and its plots of those files      src/bin/benchmarks
//! ```
#![forbid(unsafe_code)]

pub mod args;
pub mod cluster;
pub mod detection;
pub mod harness;
pub mod machines;
pub mod membership;
pub mod rpc;
pub mod secure;
pub mod store;
pub mod table;
