//! Stories of whole clusters in the simulator, and the simulator as its users meet it. They are one
//! program, because each program is linked with the whole driver.

mod attacks;
mod check;
mod echo;
mod encrypted;
mod frames;
mod guests;
mod health;
mod hosts;
mod identity;
mod mistakes;
mod node;
mod protocol;
mod refusal;
mod register;
mod renewal;
mod rollout;
mod seeds;
mod suite;
mod unreachable;
