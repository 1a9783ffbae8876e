//! See [`chinwag_fuzz::channel`].
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    chinwag_fuzz::channel::run(data);
});
