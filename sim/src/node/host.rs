//! [`HostState`]: the facts about one host that all parts of the simulator share.

use super::signals::Signals;
use crate::base::clock::HostClock;
use crate::base::host::HostId;
use crate::base::time::SimTime;
use crate::fault::conditions::Conditions;

/// The first ephemeral port, used when a socket binds port 0 (IANA's dynamic range).
pub(super) const PORT_DYNAMIC_MIN: u16 = 49_152;

/// The state of one host: its clock, its process and its active faults.
#[derive(Debug, Default)]
pub(crate) struct HostState {
    pub(crate) clock: HostClock,
    /// The number of the host's current process. It starts at 0 and rises with each kill.
    pub(crate) process: u32,
    /// The number of the last process that has called `Process::ready`.
    pub(crate) last_ready_process: Option<u32>,
    /// The true time at which the first process has called it.
    pub(crate) first_ready_at: Option<SimTime>,
    pub(super) signals: Signals,
    /// The original host in whose place this spare one runs.
    pub(crate) replaces: Option<HostId>,
    pub(crate) is_up: bool,
    pub(crate) is_off: bool,
    /// Whether a test uses the host's runtime, so that tasks and sockets may not be the node's.
    pub(crate) is_shared: bool,
    /// Whether any process of this host has used `tokio::fs`.
    pub(crate) has_used_real_disk: bool,
    pub(crate) conditions: Conditions,
    /// The number of pauses, suspensions and stalls that have begun on this host.
    pub(crate) pauses_begun: u32,
    /// The true time until which a handler or a slow disk blocks the process.
    pub(crate) stalled_until: SimTime,
    /// The true time at which the latest uninterrupted stall began.
    pub(crate) stalled_since: SimTime,
    /// Whether a send or a point has fired a trigger in the current poll. Later sends wait for its
    /// fault.
    pub(super) is_send_interrupted: bool,
    /// Whether the host runs a process that a fault can crash. A node that the world builds is
    /// spared during its start.
    pub(super) can_crash: bool,
    /// Whether a point has fired the crash of the process in the current poll. The task runs until
    /// it yields, but nothing that it sends or writes has an effect.
    pub(crate) has_crashed_at_point: bool,
    /// The number of operations of the disk that have failed since then.
    pub(crate) errors_since_crash: u32,
    next_port: u16,
    /// The number of random seeds that the host's processes have taken.
    pub(super) seeds_taken: u32,
}

impl HostState {
    pub(super) fn new() -> Self {
        Self { is_up: true, next_port: PORT_DYNAMIC_MIN, ..Self::default() }
    }

    /// Returns whether the process with this number runs.
    pub(super) const fn runs_process(&self, number: u32) -> bool {
        self.is_up && self.process == number
    }

    /// Returns whether the host's tasks can run at true time `now`: it is not paused or stalled.
    pub(super) fn runs_at(&self, now: SimTime) -> bool {
        !self.conditions.is_paused() && self.stalled_until <= now
    }

    /// Returns the next ephemeral port in turn, which may be in use.
    pub(super) fn take_port(&mut self) -> u16 {
        let port = self.next_port;
        self.next_port = port.checked_add(1).unwrap_or(PORT_DYNAMIC_MIN);
        port
    }

    /// Forgets the process that has just ended.
    pub(super) fn end_process(&mut self, has_power: bool) {
        self.process += 1;
        self.signals = Signals::default();
        self.is_shared = false;
        self.is_up = false;
        self.is_off = !has_power;
        self.can_crash = false;
        self.has_crashed_at_point = false;
        self.errors_since_crash = 0;
        self.stalled_until = SimTime::ZERO;
    }
}
