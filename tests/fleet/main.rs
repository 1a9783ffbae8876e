//! Fleets that scale, roll and split: many changes at once, in the simulator.

mod operator;
mod oracles;
mod planes;
mod pods;
mod rows;
