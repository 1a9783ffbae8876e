//! The job queue in the simulator, and as three processes.

#[cfg(target_os = "linux")]
mod broken_hosts;
#[path = "../../src/cache.rs"]
mod cache;
mod chaos;
mod files;
mod outages;
#[cfg(unix)]
mod processes;
#[cfg(target_os = "linux")]
mod recipes;
mod shop;
mod simulated;
mod slow_reads;
