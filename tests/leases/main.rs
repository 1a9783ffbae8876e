//! Leases in whole clusters.

mod counters;
mod hand_over;
#[path = "../promises/log.rs"]
mod log;
mod mistakes;
mod oracle;
#[expect(dead_code, reason = "the example's `main` needs real sockets")]
#[path = "../../examples/scheduler.rs"]
mod scheduler;
mod stories;
