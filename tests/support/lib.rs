//! Helpers that the integration tests of the workspace share.

pub mod authority;
pub mod cases;
pub mod chaos;
pub mod child;
pub mod clocks;
pub mod echo;
pub mod failing;
pub mod hooked;
pub mod keys;
pub mod life;
pub mod log;
pub mod named;
pub mod output;
pub mod programs;
pub mod reports;
pub mod timed_disk;
pub mod twice;
pub mod wait;

// Only a test uses it, but a dev-dependency cannot be optional.
#[cfg(feature = "ecosystem")]
use rand_08 as _;

/// Returns the seeds of a test: `whole` of them if `TEST_ALL_SEEDS` is set, and otherwise `quick`.
#[macro_export]
macro_rules! seeds {
    (quick: $quick:expr, whole: $whole:expr) => {
        0..if std::env::var_os("TEST_ALL_SEEDS").is_some() { $whole } else { $quick }
    };
}
