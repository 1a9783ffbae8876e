//! Leases in whole clusters.

mod caller;
mod counters;
mod elections;
mod hand_over;
mod joins;
mod leave;
mod mistakes;
mod oracle;
mod outages;
mod recipe;
#[expect(dead_code, reason = "the example's `main` needs real sockets")]
#[path = "../../examples/scheduler.rs"]
mod scheduler;
mod settings;
mod stories;
mod thin_links;
mod views;
