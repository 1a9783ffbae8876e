//! [`Auditor`]: the hook through which a workload with its own oracles follows a cluster.

use chinwag::Members;

use crate::base::host::HostId;
use crate::base::time::SimTime;
use crate::checker::Check;
use crate::fault::Timed;

/// Learns of a cluster's faults, views and leaves, and checks a workload's calls against them. By
/// default, each method does nothing.
pub trait Auditor: Send {
    /// Records that `fault` begins at `now`.
    fn fault_begins(&mut self, _now: SimTime, _fault: &Timed) {}

    /// Records that `fault` ends at `now`.
    fn fault_ends(&mut self, _now: SimTime, _fault: &Timed) {}

    /// Records that a new process starts on `host`.
    fn process_starts(&mut self, _host: HostId) {}

    /// Records that the node on `host` begins to leave at `now`.
    fn leave_begins(&mut self, _now: SimTime, _host: HostId) {}

    /// Records the new `view` of the node on `host`, in a cluster of `hosts` hosts.
    fn view_changes(&mut self, _host: HostId, _hosts: usize, _view: &Members) {}

    /// Returns whether a call to `host` is open.
    fn is_called(&self, _host: HostId) -> bool {
        false
    }

    /// Runs the workload's oracles after a poll of a task. `is_healthy` tells whether a host is
    /// healthy.
    fn check(&mut self, _now: SimTime, _is_healthy: &dyn Fn(HostId) -> bool) -> Check {
        Ok(())
    }
}

/// The [`Auditor`] of a story, whose calls the simulator does not check.
pub(super) struct Unaudited;

impl Auditor for Unaudited {}
