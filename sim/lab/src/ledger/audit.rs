//! [`Audit`]: passes what happens in a cluster to its [`Ledger`].

use chinwag::Members;
use chinwag_sim::__internals::base::host::HostId;
use chinwag_sim::__internals::base::time::SimTime;
use chinwag_sim::__internals::checker::Check;
use chinwag_sim::__internals::fault::Timed;
use chinwag_sim::__internals::node::Auditor;

use super::Ledger;
use super::clear::Clear;

/// The [`Auditor`] of a cluster under the standard workload.
pub(crate) struct Audit {
    ledger: Ledger,
    clear: Clear,
}

impl Audit {
    pub(crate) fn new(ledger: Ledger) -> Self {
        Self { ledger, clear: Clear::default() }
    }
}

impl Auditor for Audit {
    fn fault_begins(&mut self, now: SimTime, fault: &Timed) {
        self.clear.begin(now, fault);
    }

    fn fault_ends(&mut self, now: SimTime, fault: &Timed) {
        self.clear.end(now, fault);
    }

    fn process_starts(&mut self, host: HostId) {
        self.ledger.leaves(host, None);
    }

    fn leave_begins(&mut self, now: SimTime, host: HostId) {
        self.ledger.leaves(host, Some(now));
    }

    fn view_changes(&mut self, host: HostId, hosts: usize, view: &Members) {
        self.ledger.sees(host, hosts, view);
    }

    fn is_called(&self, host: HostId) -> bool {
        self.ledger.is_called(host)
    }

    fn check(&mut self, now: SimTime, is_healthy: &dyn Fn(HostId) -> bool) -> Check {
        self.ledger.watch(now, self.clear.since(), is_healthy)
    }
}
