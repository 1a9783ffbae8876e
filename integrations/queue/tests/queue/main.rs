//! The job queue in the simulator, and as three processes.

#[path = "../../../raft-kv/tests/raft/lines.rs"]
mod lines;
mod processes;
#[path = "../../../../tests/life/program/mod.rs"]
mod program;
mod simulated;
