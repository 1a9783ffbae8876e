//! Leases in whole clusters.

mod batches;
mod caller;
mod counters;
mod elections;
mod following;
mod guests;
mod hand_over;
mod hits;
mod joins;
mod keep;
mod leave;
mod mistakes;
mod oracle;
mod outages;
mod recipe;
mod requests;
mod routing;
#[expect(dead_code, reason = "the example's `main` needs real sockets")]
#[path = "../../examples/scheduler.rs"]
mod scheduler;
mod settings;
mod stories;
mod thin_links;
mod views;
