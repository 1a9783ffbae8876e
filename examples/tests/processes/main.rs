//! Agents as processes: what one of them says and does, on one runtime and on several. The other
//! examples and the recipes are tested here too, so that all their waits overlap.

#![cfg(unix)]

mod agent;
#[allow(dead_code, reason = "`whole` uses the rest")]
mod common;
mod crash;
mod custom_driver;
mod deploy;
mod kv;
mod leader_hint;
mod mixed;
mod monitoring;
mod refusal;
mod secret;
mod shards;
