//! The same tests on `chinwag_sim::net` and on the real sockets of `tokio::net`. Each module gives
//! them a `Hosts`, which has a client's host and a server's host.

#![expect(clippy::duplicate_mod, reason = "the tests are compiled for each kind of socket")]

mod real;
mod simulated;
