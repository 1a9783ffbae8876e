//! The tests that are too slow for the quick suite, and more seeds of some that are in it.

mod endings;
mod mutants;
mod store;
