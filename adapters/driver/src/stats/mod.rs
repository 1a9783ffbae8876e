//! A node's observability: counters, meters, latencies, traces and interceptors.

pub(crate) mod balancer;
pub(crate) mod condition;
pub(crate) mod counters;
pub(crate) mod extension;
#[cfg(feature = "metrics")]
pub(crate) mod facade;
pub(crate) mod health;
pub(crate) mod interceptor;
pub(crate) mod latency;
pub(crate) mod meter;
pub(crate) mod metric;
pub(crate) mod openmetrics;
mod outage;
pub mod part;
pub(crate) mod trace;
pub(crate) mod view;
