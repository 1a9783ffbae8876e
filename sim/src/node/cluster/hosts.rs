//! Operations of tests on single hosts: start, restart, kill, power cut and disk faults.

use std::time::Duration;

use super::Cluster;
use super::faults::Source;
use super::lifecycle::Power;
use crate::base::host::HostId;
use crate::base::trace::record::RecordKind;
use crate::fault::{Action, DiskFault, HostFault, Scheduled};
use crate::node::disks::SyncTime;
use crate::node::events::Step;

/// The time that a power cut waits for a disk write before it happens anyway.
const WAITS_FOR_WRITE: Duration = Duration::from_secs(1);

impl Cluster {
    /// Schedules a fault that a test names itself. TCP segments are lost with exactly the fault's
    /// odds, without the longer delays that the faults of a swarm cause.
    pub(crate) fn schedule_own(&mut self, scheduled: Scheduled) {
        self.make_next_loss_exact();
        self.schedule_from(Source::Given, scheduled);
    }

    /// Schedules a fault that a test's swarm or chaos has picked at random. The test cannot know
    /// which hosts a swarm has crashed for ever, so the recovery phase restarts them.
    pub(crate) fn schedule_drawn(&mut self, scheduled: Scheduled) {
        if scheduled.of_chaos.is_some() {
            self.make_next_loss_exact();
        }
        self.schedule_from(Source::Drawn, scheduled);
    }

    fn make_next_loss_exact(&self) {
        let number = self.faults.next_number();
        self.engine.with(|state| state.env.network.exact_losses.insert(number));
    }

    fn schedule_from(&mut self, source: Source, scheduled: Scheduled) {
        let number = self.add_fault(scheduled, source);
        // The caller is about to schedule the first starts, and must leave out this host.
        if self.faults.action(number) == Action::LateStart {
            self.begin(number);
        }
    }

    /// Starts a process on `host` unless one runs there, and ends the fault that kept it down. If
    /// `restarts` is set, a running process is killed first.
    pub(crate) fn start_now(&mut self, host: HostId, restarts: bool) {
        if !self.processes.is_in_service(host) {
            // A program that has failed may have needed this spare host.
            self.unexplained_exit = None;
        }
        if let Some(termination) = self.processes[host].supervised.termination {
            self.end(termination.fault);
        }

        if restarts {
            self.kill_for_restart(host);
        } else if !self.processes.are_programs() && self.stop_if_left(host) {
            // The process has outlived its node, and makes room for the next one.
            self.kill(host, Power::Stays);
        }

        if let Some(number) = self.processes[host].crashed_by {
            self.end(number);
        }
        self.start(host);
    }

    /// Kills all that runs on `host`, by a fault of the plan that ends at once.
    fn kill_for_restart(&mut self, host: HostId) {
        if self.inspector().runs(host) || self.engine.uses_tokio() {
            let now = self.engine.now();
            let kill = Scheduled::of_host(now, now, host.get(), HostFault::Kill);
            let number = self.add_fault(kill, Source::Given);
            self.begin(number);
        }
    }

    /// Begins fault `number`, which is `fault` of `host`.
    pub(super) fn begin_host_fault(&mut self, number: usize, host: HostId, fault: HostFault) {
        let text = self.faults.scheduled(number).to_string();
        self.record(|| format!("begins: {text}"));
        self.record_excuse(number, fault);

        let family = match fault {
            HostFault::Disk(_) => "disk",
            HostFault::LosesPacketsOver(_) => "mtu",
            _ => "crash",
        };
        self.engine.with(|state| state.env.network.count_fault(family));
        let record = || RecordKind::begin(number, family, (vec![host], Vec::new()), text);
        self.engine.trace(host, record);

        match (self.faults.action(number), fault) {
            (Action::LateStart, _) => self.processes[host].crashed_by = Some(number),
            (Action::Loss { .. }, _) => self.lose(host, number),
            (Action::CutInWrite { .. }, _) => {
                self.faults.power_cuts_awaiting_write.insert(number);
                self.arm_power_cut(host);
            }
            (Action::VarySyncs, HostFault::Disk(DiskFault::SlowSyncs(time))) => {
                let time = SyncTime::UpTo(time);
                self.engine.with(|state| state.disks.of(host).begin_slow_syncs(number, time));
            }
            _ => self.apply_host_fault(number, host, fault),
        }
    }

    /// Tells the oracle `accuracy` of fault `number`, as far as that can make a member seem dead.
    fn record_excuse(&mut self, number: usize, fault: HostFault) {
        let timed = self.faults.timed(number);

        match (self.faults.action(number), fault) {
            (Action::LateStart, _) => self.oracles.deaths.late_start(timed),
            (Action::VarySyncs, _) => {}
            (_, HostFault::Disk(DiskFault::Slow(_) | DiskFault::SlowSyncs(_))) => {
                self.oracles.deaths.fault(timed, false);
            }
            // The other faults of a disk delay nothing.
            (_, HostFault::Disk(_)) => {}
            _ => self.oracles.deaths.fault(timed, false),
        }
    }

    fn apply_host_fault(&mut self, number: usize, host: HostId, fault: HostFault) {
        match fault {
            HostFault::Disk(fault) => self.engine.with(|state| {
                state.disks.of(host).begin_fault(&mut state.env, number, fault);
            }),
            HostFault::LosesPacketsOver(len) => {
                self.engine.with(|state| state.env.network.limit_packets(number, host, len));
            }
            HostFault::PowerOffInWrite if self.inspector().runs(host) => {
                self.faults.power_cuts_awaiting_write.insert(number);
                self.engine.with(|state| {
                    state.disks.of(host).arm_power_cut(&mut state.env, number);
                    state.env.schedule(state.env.now + WAITS_FOR_WRITE, Step::Crash(number));
                });
            }
            _ => self.crash(host, number),
        }
    }

    /// Crashes the host now, if fault `number` is a power cut that still waits for a disk write.
    pub(super) fn crash_if_due(&mut self, number: usize) {
        if !self.faults.power_cuts_awaiting_write.remove(&number) {
            return;
        }
        let Some(host) = self.faults.timed(number).fault.host() else { return };

        self.record(|| format!("host {host} loses power"));
        if let Some(until) = self.faults.record_power_cut(number, self.engine.now()) {
            self.engine.with(|state| state.env.schedule(until, Step::End(number)));
        }
        self.crash(host, number);
    }
}
