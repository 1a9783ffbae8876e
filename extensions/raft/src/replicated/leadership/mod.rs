//! Decides whether a running replica is ready, and whether it should go on leading.
//!
//! ```text
//!   openraft, the disk, the view --> Facts --> machine --> Verdict --> monitor: metrics and log
//!                                               ^   |
//!             peers ~~~> the prober --> table --+   +--> Action --> driver: probes, hand-overs
//! ```

mod driver;
mod facts;
mod machine;
mod messages;
mod metrics;
mod monitor;
mod preferred;
mod table;
#[cfg(test)]
mod tests;
mod timers;

pub(super) use self::driver::{applied, drive, observe};
pub(super) use self::machine::{Leadership, Pause};
pub(super) use self::metrics::{GroupMetrics, Metrics};
pub(super) use self::monitor::Monitor;
pub(super) use self::timers::Timing;
