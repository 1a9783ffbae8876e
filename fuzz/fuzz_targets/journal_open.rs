//! See [`chinwag_fuzz::journal_open`].
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| chinwag_fuzz::journal_open::run(data));
