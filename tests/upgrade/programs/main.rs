//! The programs of the last release's manual, compiled against the tree. `build.rs` makes a module
//! of each, with a test if the program ends by itself and stays on loopback or in the simulator.

#![allow(unused, reason = "many programs are parts of a larger one")]

// Building these two crates for one program each would take minutes, so this crate stands in.
extern crate self as axum;
extern crate self as libfuzzer_sys;

use std::future::{Ready, ready};
use std::io;

include!(concat!(env!("OUT_DIR"), "/programs.rs"));

// A binary can have it only once, so `build.rs` takes it out of the programs.
chinwag_sim::simulate_system!();

pub struct Router;

pub fn serve(_: tokio::net::TcpListener, router: Router) -> Router {
    router
}

impl Router {
    /// Has the bounds of axum's method.
    pub fn with_graceful_shutdown<F>(self, _: F) -> Ready<io::Result<()>>
    where
        F: Future<Output = ()> + Send + 'static,
    {
        ready(Ok(()))
    }
}

#[macro_export]
macro_rules! fuzz_target {
    (|$input:ident: &[u8]| $body:block) => {
        fn fuzz($input: &[u8]) $body
    };
}
