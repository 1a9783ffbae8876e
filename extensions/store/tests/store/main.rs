//! The store in the simulator: stories, catching up by the byte, and swarms of faults with an
//! oracle that is shown to detect defects.

mod catch_up;
mod cluster;
mod datacake;
mod failing;
mod fleet;
#[cfg(feature = "redb")]
mod golden;
mod growing;
mod joining;
mod leaks;
mod levels;
mod looking;
mod mutants;
mod on_disk;
mod operations;
mod oracle;
mod removal;
mod slow_host;
mod stories;
mod suite;
mod swarm;
