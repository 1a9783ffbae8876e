//! The simulator itself: its reports, faults, searches and oracles. The folder `system` is a
//! test binary of its own.

mod accidents;
#[cfg(tokio_unstable)]
mod catalog;
mod chaos;
mod check;
#[cfg(tokio_unstable)]
mod cron;
mod endings;
mod findings;
mod frames;
mod hosts;
mod mistakes;
mod mutants;
mod network;
mod node;
#[cfg(tokio_unstable)]
mod points;
mod protocol;
mod register;
mod starts;
mod suite;
mod supervised;
mod swarms;
mod tokens;
#[cfg(tokio_unstable)]
mod with_tokio;
mod without_tokio;
mod yields;

#[cfg(not(tokio_unstable))]
#[test]
#[ignore = "your own compiler flags lack `--cfg tokio_unstable`"]
fn with_tokio() {
    chinwag_sim::check(0..1, |world| async move { world.use_tokio().await });
}
