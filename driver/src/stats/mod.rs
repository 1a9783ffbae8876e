//! The measurements of a node: its counters, meters and latencies, their export as metrics, and the
//! traces and interceptors that observe its calls.

pub(crate) mod counters;
pub(crate) mod extension;
#[cfg(feature = "metrics")]
pub(crate) mod facade;
pub(crate) mod interceptor;
pub(crate) mod latency;
pub(crate) mod meter;
pub(crate) mod metric;
pub(crate) mod openmetrics;
pub(crate) mod trace;
pub(crate) mod view;
