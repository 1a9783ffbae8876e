//! The program of `docs/service.md`. The simulated tests include the same text.
#![expect(clippy::disallowed_methods, reason = "a thread flushes the log after the runtime's end")]

include!("program.rs");
