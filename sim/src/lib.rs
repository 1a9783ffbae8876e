//! [The guide]: guide
//!
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

/// The guide to the simulator: how to test services, which faults exist, and how it works.
///
/// [The reference]: https://github.com/chinwag-rs/chinwag/blob/main/sim/REFERENCE.md
///
#[doc = include_str!("../docs/simulation.md")]
///
/// # The layers
///
/// A layer imports only those below it. Users need `check`, `disk`, `fault` and `history`; the
/// others are hidden from the documentation. `protocol`, `search`, `lab` and the workload of `node`
/// are built only with the default feature `lab`.
///
/// ```text
///   cli             the program
///   lab             experiments; every order of a few nodes, or of two connections
///   search          a scenario at either level; many seeds; a failure as files
///   check           tests of users' own services
///   disk, history   files of hosts; what clients saw
///   node            the driver that ships, on virtual time and sockets
///   protocol        membership machines and nothing else
///   checker         the oracles of both levels, and defects for them to catch
///   network         addresses, and what becomes of a payload
///   fault           what goes wrong: drawn from a seed, or written down
///   base            choices, clocks, the event queue, traces, shrinking
/// ```
pub mod guide {}

pub mod check;
pub mod disk;
pub mod fault;
pub mod history;

mod base;
#[cfg(feature = "lab")]
mod lab;
#[cfg(feature = "lab")]
mod search;

// Public for the program, and for the tests and benchmarks of chinwag itself. Tests of services do
// not need them, so they are hidden.
#[doc(hidden)]
pub mod checker;
#[doc(hidden)]
pub mod network;
#[doc(hidden)]
pub mod node;
#[cfg(feature = "lab")]
#[doc(hidden)]
pub mod protocol;
#[doc(hidden)]
pub use {
    base::{choices, clock, minimise, progress, queue, repeat, span, trace},
    checker::mutant,
    fault::swarm,
};
#[cfg(feature = "lab")]
#[doc(hidden)]
pub use {
    lab::{detection, exhaustive, lifeguard, quarantine, split},
    protocol as world,
    search::{args, case, explore, run},
};

pub use check::{Handles, World, check, check_bytes, millis, secs, step, step_back};
/// The `chinwag` library, re-exported so that a test needs only this one dependency.
pub use chinwag;
