//! The store in the simulator: stories, and swarms of faults with an oracle.

mod catch_up;
mod cluster;
mod datacake;
mod departures;
mod deployment;
mod distance;
mod golden;
mod grouping;
mod growing;
mod joining;
mod keeping;
mod leaks;
mod levels;
mod looking;
mod mutants;
mod on_disk;
mod operator;
mod oracle;
mod purging;
mod removal;
mod roster;
mod slow_host;
mod stories;
mod suite;
mod swarm;
mod watching;
