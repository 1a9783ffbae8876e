//! [`Supervised`]: the supervisor's record of one host.

use std::time::Duration;

use super::crash_loop::Failures;
use crate::base::time::SimTime;

/// The time after its start in which an error of a ready program still counts as a failed start.
pub(super) const SETTLES_WITHIN: Duration = Duration::from_secs(2);

/// The number of processes that were asked to terminate, by the way in which they then ended.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Terminations {
    pub(crate) clean: u64,
    pub(crate) failed: u64,
    pub(crate) killed: u64,
}

impl std::ops::AddAssign for Terminations {
    fn add_assign(&mut self, other: Self) {
        self.clean += other.clean;
        self.failed += other.failed;
        self.killed += other.killed;
    }
}

/// The supervisor's record of one host.
#[derive(Default)]
pub(super) struct Supervised {
    /// The request to terminate that the running process has got.
    pub(super) termination: Option<Termination>,
    /// The time at which the next process starts, if the last one has ended by itself.
    pub(super) restart_at: Option<SimTime>,
    /// The last end of the program that nobody had asked for.
    pub(super) last_exit: Option<Exit>,
    /// The time at which the last process has started.
    pub(super) started_at: SimTime,
    pub(super) terminations: Terminations,
    pub(super) failures: Failures,
}

#[derive(Clone, Copy)]
pub(super) struct Termination {
    /// The number of the fault at whose end the host restarts.
    pub(super) fault: usize,
    pub(super) asked_at: SimTime,
    /// The result of `Judge::is_fit_for_shutdown` at that time.
    pub(super) was_fit: bool,
    /// Whether the program was ready when it was asked, and its node has not begun to leave.
    pub(super) owes_leave: bool,
}

pub(super) struct Exit {
    pub(super) started_at: SimTime,
    /// Whether the program was ready, and has still failed within [`SETTLES_WITHIN`].
    pub(super) has_failed_early: bool,
    /// The number of the process.
    pub(super) process: u32,
    /// A phrase such as `exits with the error: no database`.
    pub(super) text: String,
}
