//! What nodes hold in memory, counted by the allocator: so in a process of its own, one test at a
//! time.

mod bodies;
mod burst;
mod churn;
mod common;
mod dialer;
mod idle;
mod unread;
mod worst;
