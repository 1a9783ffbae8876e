//! Fleets that scale, roll and split: many changes at once, in the simulator.
//!
//! A member that leaves is never reported dead (`leave_is_no_death`), and joins no view more than 2
//! s later (`stays_gone`). Twice `pause_forgiven` after a change, each node sees exactly its side
//! of any partition (`view_is_right`), or reports `CutOff` if it is alone there (`cut_off`).

mod operator;
mod oracles;
mod planes;
mod pods;
mod rows;
mod shared_cpu;
mod splits;
mod starvation;
