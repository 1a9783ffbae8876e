//! What stories do to single hosts: they start and restart them, and choose how they die.

use super::Cluster;
use crate::base::trace::record::RecordKind;
use crate::fault::{DiskFault, HostFault, Scheduled};
use crate::node::state::Step;

/// Nanoseconds for which a power cut waits for a write.
const WAITS_FOR_WRITE: u64 = 1_000_000_000;

impl Cluster {
    /// [`Cluster::add_fault`] for a fault of either type.
    pub(crate) fn schedule(&mut self, Scheduled { timed, of_host }: Scheduled) {
        self.host_faults.extend(of_host.map(|fault| (self.plan.faults.len(), fault)));
        self.add_fault(timed);
    }

    /// [`Cluster::schedule`] for a fault that a story's swarm has drawn. The story cannot know
    /// which hosts the swarm has crashed for good, so the calm starts them again.
    pub(crate) fn schedule_drawn(&mut self, scheduled: Scheduled) {
        self.drawn.insert(self.plan.faults.len());
        self.schedule(scheduled);
    }

    /// Starts a process on `host` unless one runs there, and ends the fault that kept it down. With
    /// `restarts`, one that runs is killed first.
    pub(crate) fn start_now(&mut self, host: u32, restarts: bool) {
        if restarts && self.node(host).is_some() {
            let (now, number) = (self.engine.now(), self.plan.faults.len());
            self.schedule(Scheduled::of_host(now, now, host, HostFault::Kill));
            self.begin(number);
        }
        if let Some(number) = self.sites[host as usize].crashed_by {
            self.end(number);
        }
        self.start(host);
    }

    /// Begins the fault with this number, which is a fault of the host `host`.
    pub(super) fn begin_host_fault(&mut self, number: usize, host: u32, fault: HostFault) {
        let text = format!("node {host} {fault}");
        self.record(|| format!("begins: {text}"));
        let timed = &self.plan.faults[number];
        // Of the faults of a disk, only waiting for it excuses a death.
        if !matches!(fault, HostFault::Disk(fault) if !matches!(fault, DiskFault::Slow(_))) {
            self.oracles.deaths.fault(timed, false);
        }
        let is_up = self.node(host).is_some();
        let family = if let HostFault::Disk(_) = fault { "disk" } else { "crash" };
        self.engine.with(|state| state.network.count_fault(family));
        self.trace(host, || RecordKind::begin(number, family, (vec![host], Vec::new()), text));
        match fault {
            HostFault::Disk(fault) => {
                self.engine.with(|state| state.begin_disk_fault(host, number, fault));
            }
            HostFault::PowerOffInWrite if is_up => {
                self.crashes_due.insert(number);
                self.engine.with(|state| {
                    state.light_fuse(host, number);
                    state.schedule(state.now + WAITS_FOR_WRITE, Step::Crash(number));
                });
            }
            _ => self.crash(host, number),
        }
    }

    /// The power cut with this number waits for a write no longer.
    pub(super) fn crash_if_due(&mut self, number: usize) {
        if self.crashes_due.remove(&number)
            && let Some(host) = self.plan.faults[number].fault.node()
        {
            self.crash(host, number);
        }
    }
}
