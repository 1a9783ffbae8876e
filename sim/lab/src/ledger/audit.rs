//! [`Audit`]: passes what happens in a cluster to its [`Ledger`].

use chinwag::Members;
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
    fn fault_begins(&mut self, now: u64, fault: &Timed) {
        self.clear.begin(now, fault);
    }

    fn fault_ends(&mut self, now: u64, fault: &Timed) {
        self.clear.end(now, fault);
    }

    fn process_starts(&mut self, host: u32) {
        self.ledger.leaves(host, None);
    }

    fn leave_begins(&mut self, now: u64, host: u32) {
        self.ledger.leaves(host, Some(now));
    }

    fn view_changes(&mut self, host: u32, hosts: u32, view: &Members) {
        self.ledger.sees(host, hosts, view);
    }

    fn is_called(&self, host: u32) -> bool {
        self.ledger.is_called(host)
    }

    fn check(&mut self, now: u64, is_well: &dyn Fn(u32) -> bool) -> Check {
        self.ledger.watch(now, self.clear.since(), is_well)
    }
}
