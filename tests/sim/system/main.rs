//! `simulate_system!`: std's clocks and hash maps in the simulator. The macro affects the whole
//! binary, so these tests have their own. `tests/ecosystem` adds rand, uuid and axum.

#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "they are under test")]

#[forbid(unsafe_code)]
mod safe {
    chinwag_sim::simulate_system!();
}

#[cfg(all(target_os = "linux", target_env = "gnu"))]
#[cfg(any(target_arch = "x86_64", target_arch = "aarch64"))]
#[cfg(not(target_feature = "crt-static"))]
#[path = "."]
mod supported {
    mod c_functions;
    mod clocks;
    #[cfg(tokio_unstable)]
    mod jobs;
    mod randomness;
    mod sleeps;
    #[cfg(tokio_unstable)]
    mod with_tokio;
}
