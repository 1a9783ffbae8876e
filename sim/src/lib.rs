// The crate `chinwag` runs the README's program.
#![cfg_attr(not(doctest), doc = include_str!("../README.md"))]
//!
//! # A map of `World`
//!
//! A story gets a [`World`], and uses it roughly in this order.
//!
//! | to | usually | for other cases |
//! |---|---|---|
//! | begin | `use_tokio`, for tokio code | `preempt_tasks` finds races between tasks |
//! | break a rule on purpose | [`tolerate`](World::tolerate), with a [`Finding`] | |
//! | check that the test tests something | [`must_reach`](World::must_reach), with a [point](chinwag::point) | |
//! | lay out the network | [`name`](World::name) | [`regions`](World::regions), [`spare_hosts`](World::spare_hosts) |
//! | cause faults | [`chaos`](World::chaos) | [`at`](World::at) and [`now_goes_wrong`](World::now_goes_wrong) cause a chosen one |
//! | start the hosts | [`processes`](World::processes) | [`cluster`](World::cluster) and [`cluster_of`](World::cluster_of) build the nodes for you |
//! | let time pass | [`run_for`](World::run_for) | [`now`](World::now) reads it |
//! | make a random choice | [`choose`](World::choose) | [`seed`](World::seed) |
//! | look at a host | [`Handles::get`] | [`node`](World::node), [`disk`](World::disk), [`runtime`](World::runtime) |
//! | act as an operator | [`start`](World::start), [`restart`](World::restart) | [`shut_down`](World::shut_down) |
//! | explain a failure | [`note`](World::note) | [`history`] checks what clients have seen |
//! | end the faults | [`calm`](World::calm), then [`converges_within`](check::Calm::converges_within) | |
#![deny(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

// A layer imports only those below it:
//
//   check           the test harness for users' own services
//   disk, history   simulated disks; the linearizability checker
//   net             simulated TCP for tokio code
//   node            the real driver, on virtual time and sockets
//   checker         the oracles (invariant checks)
//   network         addresses, and the loss, delay and damage of payloads
//   fault           fault plans, either drawn from a seed or written explicitly
//   base            random choices, clocks, the event queue, traces, shrinking
pub mod check;
pub mod disk;
pub mod fault;
pub mod history;
#[cfg(feature = "tokio")]
pub mod net;

#[doc(hidden)]
pub mod __internals;
mod base;
mod checker;
mod network;
mod node;

pub use check::{
    Finding, Handles, Process, Supervisor, World, check, check_bytes, check_bytes_isolated, millis,
    secs, step, step_back,
};
/// The driver, for a test that depends only on `chinwag-sim`.
#[doc(no_inline)]
pub use chinwag;
pub use fault::{Chaos, FaultKind};

/// Keeps the items only if the simulator can run tokio. The manual's doc tests need it.
#[cfg(runs_tokio)]
#[doc(hidden)]
#[macro_export]
macro_rules! __if_tokio_runs {
    ($($items:tt)*) => { $($items)* };
}

#[cfg(not(runs_tokio))]
#[doc(hidden)]
#[macro_export]
macro_rules! __if_tokio_runs {
    ($($items:tt)*) => {};
}
