//! Operations of tests on single hosts: start, restart, kill, power cut and disk faults.

use super::Cluster;
use crate::base::trace::record::RecordKind;
use crate::fault::{Action, Concern, DiskFault, HostFault, Rules, Scheduled};
use crate::network::SEEDS;
use crate::node::disks::SyncTime;
use crate::node::state::Step;

/// Nanoseconds that a power cut waits for a disk write before it happens anyway.
const WAITS_FOR_WRITE: u64 = 1_000_000_000;

impl Cluster {
    /// Calls [`Cluster::add_fault`], and also records the other parts of `Scheduled`.
    pub(crate) fn schedule(&mut self, Scheduled { timed, of_host, of_chaos }: Scheduled) {
        let number = self.plan.faults.len();
        self.host_faults.extend(of_host.map(|fault| (number, fault)));
        self.chaos.faults.extend(of_chaos.map(|mark| (number, mark)));
        if of_chaos.is_some_and(|mark| mark.trigger.is_some()) {
            self.chaos.unfired.insert(number);
        }
        self.add_fault(timed);
        // The caller is about to schedule the first starts, and must leave out this host.
        if self.action_of(number) == Action::LateStart {
            self.begin(number);
        }
    }

    /// Returns the fault with this `number`. Chaos may have changed its times and strength.
    pub(crate) fn scheduled(&self, number: usize) -> Scheduled {
        Scheduled {
            timed: self.plan.faults[number].clone(),
            of_host: self.host_faults.get(&number).copied(),
            of_chaos: self.chaos.faults.get(&number).copied(),
        }
    }

    /// Calls [`Cluster::schedule`] for a fault that a test names itself. TCP segments are lost with
    /// exactly the fault's odds, without the longer delays that randomly drawn faults cause.
    pub(crate) fn schedule_with_exact_loss(&mut self, scheduled: Scheduled) {
        self.engine.with(|state| state.network.exact_losses.insert(self.plan.faults.len()));
        self.schedule(scheduled);
    }

    /// Calls [`Cluster::schedule`] for a fault that a test's swarm has picked at random. The test
    /// cannot know which hosts the swarm has crashed for ever, so the recovery phase restarts them.
    pub(crate) fn schedule_drawn(&mut self, scheduled: Scheduled) {
        self.drawn.insert(self.plan.faults.len());
        if scheduled.of_chaos.is_some() {
            self.schedule_with_exact_loss(scheduled);
        } else {
            self.schedule(scheduled);
        }
    }

    /// Starts a process on `host` unless one runs there, and ends the fault that kept it down. If
    /// `restarts` is set, a running process is killed first.
    pub(crate) fn start_now(&mut self, host: u32, restarts: bool) {
        if !self.is_in_service(host) {
            // A program that has failed may have needed this spare host.
            self.unexplained_exit = None;
        }
        if let Some(termination) = self.sites[host as usize].supervised.termination {
            self.end(termination.fault);
        }
        if !restarts && self.supervisor().is_none() && self.stop_if_left(host) {
            self.kill(host, true);
        }
        if restarts && (self.has_process(host) || self.engine.uses_tokio()) {
            let now = self.engine.now();
            let number = self.plan.faults.len();
            self.schedule(Scheduled::of_host(now, now, host, HostFault::Kill));
            self.begin(number);
        }
        if let Some(number) = self.sites[host as usize].crashed_by {
            self.end(number);
        }
        self.start(host);
    }

    /// Gives the nodes on spare hosts the running nodes as seeds, if none of the usual seeds runs.
    pub(super) fn seed_spare_hosts(&self) {
        let staying = |host| self.node(host).filter(|node| !node.is_leaving());
        if self.runs_programs() || (0..self.hosts().min(SEEDS)).any(|seed| staying(seed).is_some())
        {
            return;
        }
        for node in (0..self.hosts()).rev().take(self.spare_hosts).filter_map(staying) {
            for seed in (0..self.hosts()).filter_map(staying).take(SEEDS as usize) {
                // `add_seed` fails only if the node has ended.
                _ = node.add_seed(seed.advertised_addr().to_string());
            }
        }
    }

    /// Warns if `host`, which has lost power, has used `tokio::fs`. A simulated power cut does not
    /// affect real files.
    pub(super) fn warn_of_real_disk(&self, host: u32) {
        let mut state = self.engine.inner().state();
        if state.host_state(host).has_used_real_disk {
            let warning = format!(
                "host {host} loses power, but `tokio::fs` uses the real disk, so a missing sync \
                 stays hidden: use `World::disk`"
            );
            state.warnings.insert(Concern::RealDisk, warning);
        }
    }

    /// Begins fault `number`, which is `fault` of `host`.
    pub(super) fn begin_host_fault(&mut self, number: usize, host: u32, fault: HostFault) {
        let text = self.scheduled(number).to_string();
        self.record(|| format!("begins: {text}"));
        self.record_excuse(number, fault);
        let family = match fault {
            HostFault::Disk(_) => "disk",
            HostFault::LosesPacketsOver(_) => "mtu",
            _ => "crash",
        };
        self.engine.with(|state| state.network.count_fault(family));
        self.trace(host, || RecordKind::begin(number, family, (vec![host], Vec::new()), text));
        match (self.action_of(number), fault) {
            (Action::LateStart, _) => self.sites[host as usize].crashed_by = Some(number),
            (Action::Loss { .. }, _) => self.lose(host, number),
            (Action::CutInWrite { .. }, _) => {
                self.crashes_due.insert(number);
                self.arm_power_cut(host);
            }
            (Action::VarySyncs, HostFault::Disk(DiskFault::SlowSyncs(time))) => {
                self.engine
                    .with(|state| state.begin_slow_syncs(host, number, SyncTime::UpTo(time)));
            }
            _ => self.apply_host_fault(number, host, fault),
        }
    }

    /// Tells the oracle `accuracy` of fault `number`, as far as that can make a member seem dead.
    fn record_excuse(&mut self, number: usize, fault: HostFault) {
        let is_exact = self.engine.inner().state().rules >= Rules::StrictV4;
        let timed = &self.plan.faults[number];
        match (self.action_of(number), fault) {
            (Action::LateStart, _) if is_exact => self.oracles.deaths.late_start(timed),
            (Action::VarySyncs, _) if is_exact => {}
            (_, HostFault::Disk(DiskFault::Slow(_) | DiskFault::SlowSyncs(_))) => {
                self.oracles.deaths.fault(timed, false);
            }
            // The other faults of a disk delay nothing.
            (_, HostFault::Disk(_)) => {}
            _ => self.oracles.deaths.fault(timed, false),
        }
    }

    fn apply_host_fault(&mut self, number: usize, host: u32, fault: HostFault) {
        match fault {
            HostFault::Disk(fault) => {
                self.engine.with(|state| state.begin_disk_fault(host, number, fault));
            }
            HostFault::LosesPacketsOver(len) => {
                self.engine.with(|state| state.network.limit_packets(number, host, len));
            }
            HostFault::PowerOffInWrite if self.has_process(host) => {
                self.crashes_due.insert(number);
                self.engine.with(|state| {
                    state.arm_power_cut(host, number);
                    state.schedule(state.now + WAITS_FOR_WRITE, Step::Crash(number));
                });
            }
            _ => self.crash(host, number),
        }
    }

    /// Crashes the host now, if fault `number` is a power cut that still waits for a disk write.
    pub(super) fn crash_if_due(&mut self, number: usize) {
        if self.crashes_due.remove(&number)
            && let Some(host) = self.plan.faults[number].fault.node()
        {
            self.record(|| format!("host {host} loses power"));
            self.record_power_cut(number);
            self.crash(host, number);
        }
    }
}
