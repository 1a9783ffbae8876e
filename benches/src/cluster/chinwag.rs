//! A cluster of chinwag's machines: the simulator's [`World`], without its oracles.

use std::time::Duration;

use chinwag_core::membership::Config;
use chinwag_lab::protocol::{DeclaredDeath, Setup, World};
use chinwag_sim::__internals::base::choices::Seeded;
use chinwag_sim::__internals::base::host::HostId;
use chinwag_sim::__internals::base::time::SimTime;
use chinwag_sim::__internals::checker::counters::RunCounters;
use chinwag_sim::__internals::fault::Plan;

use super::{Death, Ending, LOSES_FROM, SEEDS, START_EVERY, Sent, Virtual, loss};

/// A cluster of chinwag's machines.
pub struct Chinwag {
    world: World,
    /// Nodes that have not ended.
    living: usize,
}

impl Chinwag {
    /// Returns a cluster with the settings for a local network, on a network without faults.
    pub fn new(nodes: u32) -> Self {
        Self::with_loss(nodes, Config::lan(), 0, 1)
    }

    /// Returns a cluster whose network loses `percent` of all packets from [`LOSES_FROM`] on.
    pub fn with_loss(nodes: u32, config: Config, percent: u32, seed: u64) -> Self {
        let setup = Setup {
            nodes: nodes as usize,
            seeds: SEEDS as usize,
            config,
            start_every: Duration::from_nanos(START_EVERY),
            checks: false,
            ..Setup::default()
        };
        let mut plan = Plan::default();
        if let Some(fault) = loss(percent) {
            plan = plan.with(Duration::from_nanos(LOSES_FROM), Duration::MAX, fault);
        }
        let mut world = World::new(setup, plan, seed, Box::new(Seeded::new(seed)));
        world.record_deaths();
        Self { world, living: nodes as usize }
    }
}

impl Virtual for Chinwag {
    fn run_for(&mut self, span: u64) {
        self.world.run_until(SimTime::from_nanos(self.now() + span)).expect("nothing is checked");
    }

    fn now(&self) -> u64 {
        self.world.now().as_nanos()
    }

    fn is_converged(&self) -> bool {
        self.world.sights() == (self.living * (self.living - 1)) as u64
    }

    fn sent(&self) -> Sent {
        let RunCounters { datagrams, datagram_bytes, stream_bytes, .. } = self.world.counters();
        Sent { datagrams, datagram_bytes, stream_bytes }
    }

    fn end(&mut self, node: u32, ending: Ending) -> usize {
        self.world.crash(HostId::new(node), ending == Ending::Vanished);
        self.living -= 1;
        self.living
    }

    fn take_deaths(&mut self) -> Vec<Death> {
        let death = |DeclaredDeath { at, observer, subject, .. }| Death {
            at: at.as_nanos(),
            observer: observer.get(),
            subject: subject.get(),
        };
        self.world.take_deaths().into_iter().map(death).collect()
    }
}
