//! See [`chinwag_fuzz::endpoint`].
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| _ = chinwag_fuzz::endpoint::run(data));
