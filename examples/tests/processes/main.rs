//! Tests of agent processes, on one runtime and on several. The other examples and the recipes are
//! tested here too, so that all their waits overlap.

#![cfg(unix)]

mod agent;
mod cluster;
mod common;
mod crash;
mod custom_driver;
mod deploy;
mod examples;
#[cfg(target_os = "linux")]
mod hosts;
mod kv;
mod leader_hint;
mod mixed;
mod monitoring;
mod refusal;
mod secret;
mod shards;
