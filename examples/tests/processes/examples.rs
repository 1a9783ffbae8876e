//! The sources of the examples whose parts the tests call.
#![allow(dead_code, reason = "the tests call no `main`")]

#[path = "../../../examples/kv/demo.rs"]
pub(crate) mod kv;
#[path = "../../../examples/leader_hint.rs"]
pub(crate) mod leader_hint;
#[path = "../../../examples/quickstart/demo.rs"]
pub(crate) mod quickstart;
#[path = "../../../examples/shards.rs"]
pub(crate) mod shards;
