//! Chinwag's state machines with scripted peers, for benches of a single machine.

pub mod membership;
pub mod rpc;
pub mod stack;
