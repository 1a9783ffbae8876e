//! The sources of the examples whose parts the tests call.
#![allow(dead_code, reason = "the tests call no `main`")]

#[path = "../../kv/demo.rs"]
pub(crate) mod kv;
#[path = "../../leader_hint.rs"]
pub(crate) mod leader_hint;
#[path = "../../quickstart/demo.rs"]
pub(crate) mod quickstart;
#[path = "../../shards.rs"]
pub(crate) mod shards;
