//! Processes whose program drives a `Stack`, and reports its membership to the oracles.

use chinwag_core::membership::State;

use super::Cluster;
use crate::base::host::HostId;
use crate::checker::Check;
use crate::checker::deaths::Truth;
use crate::node::state::StackReport;

impl Cluster {
    /// Runs the oracles on the reports that the program on `host` has made in its last poll.
    pub(super) fn take_stack_reports(&mut self, host: HostId) -> Check {
        let reports = std::mem::take(&mut self.engine.inner().state().programs.stack_reports);
        for report in reports {
            // The power may have failed during that poll.
            if self.inspector().runs(host) {
                self.take_stack_report(host, report)?;
            }
        }
        Ok(())
    }

    fn take_stack_report(&mut self, host: HostId, report: StackReport) -> Check {
        let StackReport { view, word, events } = report;
        let now = self.engine.now();
        if self.processes[host].stack.is_none() {
            self.oracles.views.set_id(host, view.local().id);
            self.oracles.started(host);
        }
        self.oracles.own(now, host, view.local().clone(), word)?;

        for event in &events {
            self.oracles.note_event(now, host, event);
            let subject = self.oracles.subject(event).map(|(subject, _)| subject);
            let is_healthy = |host| self.processes.is_healthy(&self.engine, host);
            let are_both_well = is_healthy(host) && subject.is_some_and(is_healthy);
            self.oracles.event(now, host, event, are_both_well)?;
        }

        self.oracles.views.snapshot(host, view.members(), view.members().len())?;
        self.processes[host].stack = Some(view);
        Ok(())
    }

    /// Records the end of the stack on `host`, if its process had one.
    pub(super) fn end_stack(&mut self, host: HostId) {
        let Some(view) = self.processes[host].stack.take() else { return };
        let has_left = view.local().state == State::Left;
        let truth = if has_left { Truth::Left } else { Truth::Down(self.engine.now()) };
        self.oracles.deaths.set_truth(host, truth);
    }
}
