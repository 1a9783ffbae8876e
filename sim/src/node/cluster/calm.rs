//! The `Cluster` methods that the standard workload needs for the calm (the recovery phase after
//! all faults) and for the final shutdown.

use chinwag::Node;

use super::Cluster;
use crate::checker::Check;
use crate::checker::calm::{Simulation, can_meet};
use crate::checker::oracles::Oracles;
use crate::network::{FIRST_PORT, SEEDS};

impl Cluster {
    /// Returns whether all healthy nodes can find each other, through the seeds and the peer
    /// addresses that they know or once knew.
    pub(crate) fn can_meet(&self) -> bool {
        let addresses = self.engine.with(|state| state.network.addresses.clone());
        let known = |a: u32, b| self.sites[a as usize].process.as_ref()?.known.get(&b).copied();
        let port = |host: u32| FIRST_PORT + self.sites[host as usize].port_offset;
        can_meet(&addresses, (&self.well(), SEEDS as usize), port, known)
    }

    /// Drops the cluster's handles of all nodes, impostors included. The nodes do not leave first.
    pub(crate) fn shutdown(&mut self) {
        for site in &mut self.sites {
            drop((site.process.take(), site.impostor.take()));
        }
    }

    /// Returns the healthy hosts: their node runs, is not leaving, and is not paused or blocked.
    pub(crate) fn well(&self) -> Vec<u32> {
        (0..self.hosts()).filter(|&host| self.is_well(host)).collect()
    }
}

impl Simulation for Cluster {
    type View = Node;
    const STAYS_FOR: u64 = 10_000_000_000;

    fn now(&self) -> u64 {
        self.engine.now()
    }

    fn run_until(&mut self, until: u64) -> Check {
        while self.step(until)? {}
        self.engine.with(|state| state.now = until.max(state.now));
        Ok(())
    }

    fn oracles(&mut self) -> &mut Oracles {
        &mut self.oracles
    }

    fn well_views(&self) -> Vec<(u32, &Node)> {
        Self::well_views(self)
    }

    fn unconverged(&self) -> Option<String> {
        Self::unconverged(self)
    }

    fn awareness_max(&self) -> u8 {
        self.well_views().iter().map(|(_, node)| node.stats().view.awareness).max().unwrap_or(0)
    }
}
