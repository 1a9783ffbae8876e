//! Helpers of the examples. The examples themselves are in the folder above.
#![forbid(unsafe_code)]

pub mod warnings;
pub mod web;

// Only examples use these, but a dev-dependency cannot be optional.
#[cfg(feature = "ecosystem")]
use {opentelemetry_sdk as _, tonic_health as _, tracing_opentelemetry as _};
