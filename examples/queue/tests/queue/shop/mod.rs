//! The program of `docs/service.md`, unchanged, in the simulator.
//!
//! A module here hides the crate `chinwag`, so that the program opens simulated files.
#![expect(clippy::disallowed_methods, dead_code, reason = "the program's `main` is not called")]

mod cluster;
mod stories;

include!("../../../shop/program.rs");

mod chinwag {
    pub(super) use ::chinwag::*;

    pub(super) use super::cluster::SimulatedSecret as Secret;

    pub(super) mod raft {
        pub(crate) use ::chinwag::raft::{Replicated, StateMachine};

        pub(in crate::shop) use crate::shop::cluster::SimulatedLog as RedbLog;
    }

    pub(super) mod store {
        pub(crate) use ::chinwag::store::{Keyspace, StoreExtension};

        pub(in crate::shop) use crate::shop::cluster::SimulatedStorage as RedbStorage;
    }
}
