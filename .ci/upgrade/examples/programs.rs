//! The example programs of the release as modules of one library, so that none has to be linked.

#![allow(dead_code)]

#[rustfmt::skip]
#[path = "../../../released/examples/agent.rs"]
mod agent;
#[rustfmt::skip]
#[path = "../../../released/examples/custom_driver.rs"]
mod custom_driver;
#[rustfmt::skip]
#[path = "../../../released/examples/hedged.rs"]
mod hedged;
#[rustfmt::skip]
#[path = "../../../released/examples/kv.rs"]
mod kv;
#[rustfmt::skip]
#[path = "../../../released/examples/leader_hint.rs"]
mod leader_hint;
#[rustfmt::skip]
#[path = "../../../released/examples/quickstart.rs"]
mod quickstart;
#[rustfmt::skip]
#[path = "../../../released/examples/shards.rs"]
mod shards;
#[rustfmt::skip]
#[path = "../../../released/examples/soak.rs"]
mod soak;
