//! Stories of whole clusters in the simulator. They are one program, because each program is
//! optimised and linked with the whole driver. Tests that start processes stand apart.

mod attacks;
mod calls;
mod encrypted;
mod endings;
mod frames;
mod guests;
mod head_of_line;
mod identity;
mod kinds;
mod pace;
mod progress;
mod protocol;
mod refusal;
mod renewal;
mod rollout;
mod seeds;
mod two_rules;
