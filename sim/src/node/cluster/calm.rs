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
        let addresses = self.engine.with(|state| state.env.network.addresses.clone());
        let known = |a: u32, b| self.processes[a].process.as_ref()?.known.get(&b).copied();
        let port = |host: u32| FIRST_PORT + self.processes[host].port_offset;
        can_meet(&addresses, (&self.well(), SEEDS as usize), port, known)
    }

    /// Drops the cluster's handles of all nodes, impostors included. The nodes do not leave first.
    pub(crate) fn shutdown(&mut self) {
        for host in self.processes.hosts() {
            let site = &mut self.processes[host];
            drop((site.process.take(), site.impostor.take()));
        }
    }

    /// Returns the healthy hosts: their node runs, is not leaving, and is not paused or blocked.
    pub(crate) fn well(&self) -> Vec<u32> {
        self.processes.hosts().filter(|&host| self.processes.is_well(&self.engine, host)).collect()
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
        self.engine.with(|state| state.env.now = until.max(state.env.now));
        Ok(())
    }

    fn oracles(&mut self) -> &mut Oracles {
        &mut self.oracles
    }

    fn well_views(&self) -> Vec<(u32, &Node)> {
        self.processes.well_nodes(&self.engine)
    }

    fn unconverged(&self) -> Option<String> {
        self.survey().unconverged()
    }

    fn awareness_max(&self) -> u8 {
        self.well_views().iter().map(|(_, node)| node.stats().view.awareness).max().unwrap_or(0)
    }
}
