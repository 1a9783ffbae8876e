//! The oracles that only the laboratory runs, and the deliberate defects that test all oracles.
//! `sim/src/checker/oracle.rs` lists them all.

pub(crate) mod calm;
pub(crate) mod clocks;
mod groups;
pub(crate) mod machine;
pub mod mutant;
pub(crate) mod suspicions;
mod watched;

pub use watched::watched_by;

#[cfg(test)]
mod tests;
