//! Partial failures of the queue under load, in the simulator.
//!
//! [`stories`] has fixed faults. [`seeded`] draws a [`plan`] of two [`faults`] and an operator's
//! step, and checks it with the [`oracle`].

mod cluster;
mod faults;
mod load;
mod oracle;
mod plan;
mod seeded;
mod stories;

pub(crate) use self::cluster::leads;
pub(crate) use self::faults::HANGS;
