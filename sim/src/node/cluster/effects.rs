//! Begins and ends the faults of a [`Cluster`]'s plan.

use std::time::Duration;

use super::Cluster;
use crate::base::host::HostId;
use crate::base::trace::record::RecordKind;
use crate::fault::{Action, Fault, Return, Scheduled, Timed};
use crate::node::events::Step;

/// The time by which a leave is postponed each time the `HangsUp` defect finds no call to break.
const POSTPONEMENT: Duration = Duration::from_micros(100);

impl Cluster {
    /// Begins fault `number`, unless it must wait or is no longer wanted.
    pub(super) fn begin(&mut self, number: usize) {
        if self.faults.is_over(number) || self.faults.has_begun(number) || !self.admit(number) {
            return;
        }
        if self.must_postpone(number) {
            let step = Step::Begin(number);
            self.engine.with(|state| state.env.schedule(state.env.now + POSTPONEMENT, step));
            return;
        }

        self.faults.set_begun(number);
        self.auditor.fault_begins(self.engine.now(), self.faults.timed(number));

        if let Some(host) = self.faults.timed(number).fault.host()
            && let Some(of_host) = self.faults.of_host(number)
        {
            self.begin_host_fault(number, host, of_host);
        } else if !self.begin_action(number) {
            self.begin_plain_fault(number);
        }
    }

    /// Begins fault `number`, whose whole effect the plan describes.
    fn begin_plain_fault(&mut self, number: usize) {
        let scheduled = self.faults.scheduled(number);
        let fault = &scheduled.timed.fault;
        self.record(|| format!("begins: {}", describe(&scheduled)));
        self.oracles.deaths.fault(&scheduled.timed, self.faults.plan.is_mild());

        let is_up = fault.host().is_some_and(|host| self.inspector().runs(host));
        self.engine.with(|state| {
            state.env.record(fault.host(), || fault.record(number));
            state.begin_fault(number, fault);

            let env = &mut state.env;
            if let Fault::Flap { every, .. } = *fault {
                env.schedule(env.now + every.max(Duration::from_nanos(1)), Step::Flap(number));
            }
            if (is_up && fault.applies_at_once()) || matches!(fault, Fault::TakeOver { .. }) {
                env.network.count_fault(fault.family());
            }
        });

        match *fault {
            Fault::Crash { node, .. } | Fault::RestartBehind { node, .. } => {
                self.crash(HostId::new(node), number);
            }
            Fault::Twin { node, .. } | Fault::Foreign(node) if is_up => {
                self.crash(HostId::new(node), number);
                self.start_impostor(HostId::new(node), fault);
            }
            // A grace period also runs out during a pause.
            Fault::Leave(_) if self.processes.supervisor().is_some() => self.command(number),
            Fault::Leave(node) | Fault::Metadata(node) | Fault::Broadcast(node) => {
                let host = HostId::new(node);
                if self.engine.is_paused(host) {
                    self.processes[host].commands.push(number);
                } else {
                    self.command(number);
                }
            }
            _ => {}
        }
    }

    /// Toggles the flapping network cut of fault `number` and schedules the next toggle, unless the
    /// fault has ended.
    pub(super) fn flap(&self, number: usize) {
        let Timed { until, fault: Fault::Flap { every, .. }, .. } = *self.faults.timed(number)
        else {
            return;
        };

        self.engine.with(|state| {
            let env = &mut state.env;
            if env.now < until && !self.faults.is_over(number) {
                env.network.flap(number);
                env.schedule(env.now + every.max(Duration::from_nanos(1)), Step::Flap(number));
            }
        });
    }

    /// Ends fault `number`, unless it is over.
    pub(super) fn end(&mut self, number: usize) {
        if self.faults.is_over(number) {
            return;
        }
        self.faults.set_over(number);
        if self.faults.is_incident(number) {
            self.faults.incident_ended_at = self.engine.now();
        }

        self.end_action(number);
        // A power cut that has waited in vain for a write happens now.
        self.crash_if_due(number);

        let scheduled = self.faults.scheduled(number);
        let fault = &scheduled.timed.fault;
        if !matches!(scheduled.action(), Action::FailOperation | Action::DamageByte { .. }) {
            self.record(|| format!("ends: {}", describe(&scheduled)));
        }
        self.remove_effects(number, fault);
        self.auditor.fault_ends(self.engine.now(), &scheduled.timed);
        self.engine.trace(fault.host(), || RecordKind::end(number));

        self.resume_process(number, fault);
    }

    fn remove_effects(&self, number: usize, fault: &Fault) {
        if let Some(host) = fault.host()
            && self.faults.of_host(number).is_some()
        {
            self.engine.with(|state| {
                state.disks.of(host).end_fault(&mut state.env, &mut state.timers, number);
                state.env.network.end(number);
            });
        } else {
            self.engine.end_fault(number, fault);
        }
    }

    /// Restarts the process that `fault` has ended, or gives one that it has paused its commands.
    fn resume_process(&mut self, number: usize, fault: &Fault) {
        if let Some(host) = fault.host()
            && let Some(how) = fault.restart_kind()
        {
            self.restart_after_fault(host, number, how);
        }

        match *fault {
            Fault::Leave(host) => {
                self.restart_after_fault(HostId::new(host), number, Return::default());
            }
            Fault::FullPause(node) | Fault::Suspend { node, .. }
                if !self.engine.is_paused(HostId::new(node)) =>
            {
                for number in std::mem::take(&mut self.processes[HostId::new(node)].commands) {
                    self.command(number);
                }
            }
            _ => {}
        }
    }

    /// Ends all active faults, and cancels those that have not begun. A story's own leaves are not
    /// ended. Permanent clock offsets stay, as do permanent crashes that no swarm has picked.
    pub(crate) fn end_faults(&mut self) {
        self.faults.calm_at = Some(self.engine.now());
        self.engine.with(|state| state.env.triggers.disarm_all());

        for number in 0..self.faults.next_number() {
            if !self.faults.has_begun(number) {
                self.faults.set_over(number);
            } else if !self.faults.outlasts_calm(number) {
                self.end(number);
            }
        }
    }
}

/// Returns a fault as the log shows it. The text of a network fault does not name its family.
fn describe(scheduled: &Scheduled) -> String {
    let fault = &scheduled.timed.fault;
    if fault.is_between_nodes() {
        format!("{} {scheduled}", fault.family())
    } else {
        scheduled.to_string()
    }
}
