//! The simulator itself: its reports, faults, searches and oracles.

mod check;
mod endings;
mod frames;
mod hosts;
mod mistakes;
mod mutants;
mod network;
mod node;
mod protocol;
mod register;
mod suite;
mod swarms;
mod with_tokio;
mod without_tokio;
