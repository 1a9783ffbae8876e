//! The replacement of `overrides.rs` on targets where libc's functions are not replaced.

pub(crate) const ADVICE: &str = "`chinwag::sim::simulate_system!()` does nothing on this target. \
    It needs x86-64 or aarch64 Linux with a dynamically linked glibc.";

/// Expands to nothing.
#[doc(hidden)]
#[macro_export]
macro_rules! __override_libc {
    () => {};
}

pub(crate) fn are_linked() -> bool {
    false
}
