//! Queries that compare the nodes' views with each other and with the real membership.

use chinwag_core::membership::Membership;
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
        self.oracles.unconverged(self.now, &self.well_views())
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
        let well = self.hosts.iter().filter(|host| host.is_well());
        let walls = well.map(|host| host.clock.read(self.now).wall.as_nanos());
        walls.clone().max().unwrap_or(0) - walls.min().unwrap_or(0)
    }

    /// Returns how many of the first `observers` nodes have `subject` in their view.
    pub fn seen_by(&self, observers: u32, subject: u32) -> usize {
        let machines =
            self.hosts[..observers as usize].iter().filter_map(|host| host.machine.as_ref());
        machines.filter(|machine| machine.member(id(subject)).is_some()).count()
    }

    /// Returns the indexes of the nodes that are in quarantine now (`docs/protocol.md` §4.16).
    pub fn quarantined(&self) -> Vec<u32> {
        let is_out = |host: &Host| {
            let death = host.machine.as_ref().and_then(|machine| machine.local().death);
            death.is_some_and(|death| death.cause.is_quarantine())
        };
        (0..self.count()).filter(|&node| is_out(&self.hosts[node as usize])).collect()
    }

    /// Returns whether all healthy nodes can find each other, through the seeds and the peer
    /// addresses that they know.
    pub fn can_meet(&self) -> bool {
        let well: Vec<u32> = self.well_views().iter().map(|(node, _)| *node).collect();
        let known = |observer: u32, subject| {
            let machine = self.hosts[observer as usize].machine.as_ref()?;
            Some(machine.get(id(subject))?.addr)
        };
        let port = |node: u32| self.hosts[node as usize].port;
        can_meet(&self.network.addresses, (&well, self.setup.seeds), port, known)
    }
}

impl Simulation for World {
    type View = Membership;
    /// The nanoseconds for which views must stay correct once they have converged. That covers one
    /// probe round at the worst awareness (local health) score, and a few more rounds of other
    /// nodes.
    const STAYS_FOR: u64 = 15_000_000_000;

    fn now(&self) -> u64 {
        self.now
    }

    fn run_until(&mut self, until: u64) -> Check {
        Self::run_until(self, until)
    }

    fn oracles(&mut self) -> &mut Oracles {
        &mut self.oracles
    }

    fn well_views(&self) -> Vec<(u32, &Membership)> {
        let well = (0..).zip(&self.hosts).filter(|(_, host)| host.is_well());
        well.filter_map(|(node, host)| Some((node, host.machine.as_ref()?))).collect()
    }

    fn unconverged(&self) -> Option<String> {
        Self::unconverged(self)
    }

    fn awareness_max(&self) -> u8 {
        self.well_views().iter().map(|(_, machine)| machine.awareness()).max().unwrap_or(0)
    }
}
