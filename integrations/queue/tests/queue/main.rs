//! The job queue in the simulator, and as three processes.

mod processes;
#[path = "../../../../tests/life/program/mod.rs"]
mod program;
mod simulated;
