//! The memory use of nodes. A global allocator measures it, so these tests have their own process
//! and run one at a time.

mod bodies;
mod burst;
mod churn;
mod common;
mod dialer;
mod history;
mod idle;
mod relay;
mod unread;
mod views;
mod worst;
