//! Tests of the examples and of the files in `deploy/`, mostly with real processes. They share one
//! test binary, so that they run in parallel.

#![cfg(unix)]

mod agent;
mod cluster;
mod common;
mod crash;
mod custom_driver;
mod deploy;
mod examples;
mod guide_driver;
#[cfg(target_os = "linux")]
mod hosts;
mod kv;
mod leader_hint;
mod mixed;
mod monitoring;
mod refusal;
mod secret;
mod shards;
