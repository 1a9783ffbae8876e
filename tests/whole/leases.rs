//! The seeded tests of leases, with more seeds.

#[path = "../leases/counters.rs"]
mod counters;
#[path = "../leases/hand_over.rs"]
mod hand_over;
#[path = "../leases/oracle/mod.rs"]
mod oracle;
