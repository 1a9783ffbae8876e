//! The tests that are too slow for the quick suite, and more seeds of some that are in it.

mod endings;
mod fleet;
mod leases;
mod life;
mod mutants;
#[path = "../calls/program/mod.rs"]
mod program;
mod share;
mod store;
mod swarms;
