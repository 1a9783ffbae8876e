//! Queries that compare the nodes' views with each other and with the real membership.

use std::time::Duration;

use chinwag_core::membership::Membership;
use chinwag_sim::__internals::base::host::HostId;
use chinwag_sim::__internals::base::time::SimTime;
use chinwag_sim::__internals::checker::Check;
use chinwag_sim::__internals::checker::agreement::HostView as _;
use chinwag_sim::__internals::checker::oracles::Oracles;
use chinwag_sim::__internals::checker::views::id;

use super::World;
use super::host::Host;
use crate::checker::calm::{Simulation, can_meet};

impl World {
    /// Describes how the views of the healthy nodes differ from the real membership. Returns `None`
    /// if they match.
    pub fn unconverged(&self) -> Option<String> {
        self.oracles.unconverged(self.now, &self.healthy_views())
    }

    /// Returns the sum of the live peers in all views. It is n × (n - 1) if n nodes see each other.
    pub fn sights(&self) -> u64 {
        self.machines().map(|machine| machine.live_count() as u64).sum()
    }

    /// Returns the state machines of the running processes, ordered by node index.
    pub(crate) fn machines(&self) -> impl Iterator<Item = &Membership> {
        self.hosts.iter().filter_map(|host| host.machine.as_ref())
    }

    /// Returns the nanoseconds between the earliest and the latest wall clock of healthy nodes.
    pub(crate) fn clock_skew(&self) -> u64 {
        let well = self.hosts.iter().filter(|host| host.is_healthy());
        let walls = well.map(|host| host.clock.read(self.now).wall.as_nanos());
        walls.clone().max().unwrap_or(0) - walls.min().unwrap_or(0)
    }

    /// Returns how many of the first `observers` nodes have `subject` in their view.
    pub fn seen_by(&self, observers: u32, subject: HostId) -> usize {
        let machines =
            self.hosts[..observers as usize].iter().filter_map(|host| host.machine.as_ref());
        machines.filter(|machine| machine.member(id(subject)).is_some()).count()
    }

    /// Returns the indexes of the nodes that are in quarantine now (`docs/protocol.md` §4.16).
    pub fn quarantined(&self) -> Vec<HostId> {
        let is_out = |host: &Host| {
            let death = host.machine.as_ref().and_then(|machine| machine.local().death);
            death.is_some_and(|death| death.cause.is_quarantine())
        };
        self.all_hosts().filter(|&node| is_out(&self.hosts[node])).collect()
    }

    /// Returns whether all healthy nodes can find each other, through the seeds and the peer
    /// addresses that they know.
    pub fn can_meet(&self) -> bool {
        let well: Vec<HostId> = self.healthy_views().iter().map(|(node, _)| *node).collect();
        let known = |observer: HostId, subject| {
            let machine = self.hosts[observer].machine.as_ref()?;
            Some(machine.get(id(subject))?.addr)
        };
        let port = |node: HostId| self.hosts[node].port;
        can_meet(&self.network.addresses, (&well, self.setup.seeds), port, known)
    }
}

impl Simulation for World {
    type View = Membership;
    /// The time for which views must stay correct once they have converged. That covers one probe
    /// round at the worst awareness (local health) score, and a few more rounds of other nodes.
    const STABLE_FOR: Duration = Duration::from_secs(15);

    fn now(&self) -> SimTime {
        self.now
    }

    fn run_until(&mut self, until: SimTime) -> Check {
        Self::run_until(self, until)
    }

    fn oracles(&mut self) -> &mut Oracles {
        &mut self.oracles
    }

    fn healthy_views(&self) -> Vec<(HostId, &Membership)> {
        let well = self.all_hosts().zip(&self.hosts).filter(|(_, host)| host.is_healthy());
        well.filter_map(|(node, host)| Some((node, host.machine.as_ref()?))).collect()
    }

    fn unconverged(&self) -> Option<String> {
        Self::unconverged(self)
    }

    fn awareness_max(&self) -> u8 {
        self.healthy_views().iter().map(|(_, machine)| machine.awareness()).max().unwrap_or(0)
    }
}
