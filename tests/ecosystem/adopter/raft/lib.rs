//! The state machine of the example `raft-kv`, as a user's program.

#[path = "../../../../examples/raft-kv/src/lib.rs"]
pub mod kv;
