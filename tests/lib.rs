//! Helpers that the integration tests of the workspace share.

pub mod authority;
pub mod log;

/// Returns the seeds of a test whose module is compiled into a quick program and into `whole`.
#[macro_export]
macro_rules! seeds {
    (quick: $quick:expr, whole: $whole:expr) => {
        0..if env!("CARGO_CRATE_NAME") == "whole" { $whole } else { $quick }
    };
}
