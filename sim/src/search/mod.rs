//! Runs of either level: one scenario, many seeds, and a failure as files.

pub mod args;
pub mod case;
pub mod explore;
pub mod run;
