//! Fleets that scale, roll and split: many changes at once, in the simulator.
//!
//! The oracles excuse nothing. A member that leaves is never reported dead (`leave_is_no_death`),
//! and never returns (`stays_gone`). Twice `pause_forgiven` after a change, each node sees exactly
//! its side (`view_is_right`), or is cut off if it is alone (`cut_off`).

mod operator;
mod oracles;
mod planes;
mod pods;
mod rows;
mod splits;
