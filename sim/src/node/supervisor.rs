//! [`Supervisor`]: the settings of the simulated process manager.

use std::time::Duration;

/// The shortest delay of a restart, as with systemd. Without one, a failing start would stop time.
const RESTART_DELAY_MIN: Duration = Duration::from_millis(100);

/// The process manager of [`World::processes`](crate::World::processes), like systemd or a kubelet.
///
/// The default one restarts no program that ends by itself, and an error of such a program fails
/// the test. A process that a fault has ended restarts at the end of that fault in any case.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use = "pass it to `World::processes`"]
pub struct Supervisor {
    pub(super) restart_delay: Option<Duration>,
    pub(super) grace_period: Duration,
    pub(super) requires_leave: bool,
}

impl Default for Supervisor {
    fn default() -> Self {
        Self { restart_delay: None, grace_period: Duration::from_secs(45), requires_leave: true }
    }
}

impl Supervisor {
    /// Returns a supervisor that restarts a program `delay` after it has ended, with or without an
    /// error. A delay below 100 ms counts as 100 ms. A panic still fails the test.
    ///
    /// An error before any fault causes a warning, if all hosts were ready.
    pub fn restarting_after(delay: Duration) -> Self {
        Self { restart_delay: Some(delay.max(RESTART_DELAY_MIN)), ..Self::default() }
    }

    /// Sets the time from the request to terminate until the process is killed. The default of 45 s
    /// is enough for a node's leave.
    pub const fn grace_period(mut self, time: Duration) -> Self {
        self.grace_period = time;
        self
    }

    /// Accepts that a program terminates without a call of its node's `leave`.
    pub const fn allow_exit_without_leave(mut self) -> Self {
        self.requires_leave = false;
        self
    }
}
