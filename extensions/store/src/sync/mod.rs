//! The protocols between replicas: serving requests, replicating writes, comparing contents,
//! purging tombstones and agreeing on the roster.
//!
//! The [glossary](crate::glossary) defines the terms.

mod acceptor;
mod clock_refresh;
pub(crate) mod collector;
pub(crate) mod coordinator;
mod cuts;
pub(crate) mod departure;
pub(crate) mod discovery;
mod evidence;
pub(crate) mod exchange;
pub(crate) mod exchanger;
pub(crate) mod gather;
mod greetings;
mod horizons;
pub(crate) mod metrics;
mod misses;
mod nearest;
pub(crate) mod peers;
pub(crate) mod proposer;
mod readiness;
pub(crate) mod selection;
pub(crate) mod service;
mod setbacks;
pub(crate) mod shared;
pub(crate) mod spread;
pub(crate) mod upkeep;
