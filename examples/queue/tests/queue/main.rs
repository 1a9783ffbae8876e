//! The job queue in the simulator, and as three processes.

#[cfg(unix)]
mod processes;
mod simulated;
