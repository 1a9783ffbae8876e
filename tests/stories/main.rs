//! Stories of whole clusters in the simulator, and the simulator as its users meet it. They are one
//! program, because each program is linked with the whole driver.

mod echo;
mod membership;
mod security;
mod simulator;
