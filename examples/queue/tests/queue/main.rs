//! The job queue in the simulator, and as three processes.

mod outages;
#[cfg(unix)]
mod processes;
mod simulated;
