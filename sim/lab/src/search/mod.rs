//! Runs scenarios at the protocol level or the node level, searches many seeds, and saves failures
//! as files.

pub mod args;
pub mod case;
mod detection;
pub mod explore;
pub mod run;
