//! The seeded tests of leases, with more seeds.

#[expect(dead_code, reason = "only the tests of `leases` change the settings")]
#[path = "../leases/caller.rs"]
mod caller;
#[path = "../leases/counters.rs"]
mod counters;
#[path = "../leases/hand_over.rs"]
mod hand_over;
#[path = "../leases/oracle/mod.rs"]
mod oracle;
