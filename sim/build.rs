//! Sets `cfg(runs_tokio)` if tokio is built with its unstable event loop.
//!
//! `cfg(tokio_unstable)` would not do, because rustdoc has flags of its own. It would run the
//! examples that need the event loop against a library that lacks it.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rustc-check-cfg=cfg(runs_tokio)");
    let is_set = |name| std::env::var_os(name).is_some();
    if is_set("CARGO_FEATURE_TOKIO") && is_set("CARGO_CFG_TOKIO_UNSTABLE") {
        println!("cargo::rustc-cfg=runs_tokio");
    }
}
