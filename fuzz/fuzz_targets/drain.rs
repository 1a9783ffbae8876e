//! See [`chinwag_fuzz::drain`].
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| chinwag_fuzz::drain::run(data));
