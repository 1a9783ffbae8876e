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
#[cfg(unix)]
mod second_ctrl_c;
mod shop;
mod simulated;
mod slow_reads;
