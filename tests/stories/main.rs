//! Scenario tests of whole clusters, and tests of the simulator's public API. They share one
//! binary, because each binary links the whole driver.

mod echo;
mod membership;
mod security;
mod simulator;
