//! `simulate_system!`: std's clocks and hash maps in the simulator. The macro acts on a whole
//! program, so these tests are one of their own. `tests/ecosystem` adds rand, uuid and axum.

#![forbid(unsafe_code)]
#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "they are under test")]

chinwag_sim::simulate_system!();

#[cfg(all(target_os = "linux", target_env = "gnu", target_arch = "x86_64"))]
#[cfg(not(target_feature = "crt-static"))]
#[path = "."]
mod supported {
    mod clocks;
    mod randomness;
    #[cfg(tokio_unstable)]
    mod with_tokio;
}
