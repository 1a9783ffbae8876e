//! The program of `docs/service.md`, unchanged, in the simulator.
//!
//! Three modules here hide the crates of their names, so that the program opens simulated files.
#![expect(clippy::disallowed_methods, dead_code, reason = "the program's `main` is not called")]

mod cluster;
mod stories;

include!("../../../shop/program.rs");

mod chinwag_openraft {
    pub(super) use ::chinwag_openraft::{Replicated, StateMachine};

    pub(super) use super::cluster::SimulatedLog as RedbLog;
}

mod chinwag_store {
    pub(super) use ::chinwag_store::{Keyspace, StoreExtension};

    pub(super) use super::cluster::SimulatedStorage as RedbStorage;
}

mod chinwag_tokio {
    pub(super) use ::chinwag_tokio::*;

    pub(super) use super::cluster::SimulatedSecret as Secret;
}
