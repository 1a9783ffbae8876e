//! [`At`]: schedules one fault of a story.

use std::time::Duration;

use super::world::World;
use crate::base::time::SimTime;
use crate::fault::{Fault, HostFault, Mistake, Quality, Scheduled, Timed};

/// A change to a host's clock: a step of its wall clock, and a drift rate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClockChange {
    step_ms: i64,
    drift_ppm: i64,
}

/// Returns a change that steps the wall clock forward by `by`.
pub fn step(by: Duration) -> ClockChange {
    ClockChange { step_ms: i64::try_from(by.as_millis()).unwrap_or(i64::MAX), drift_ppm: 0 }
}

/// Returns a change that steps the wall clock back by `by`.
pub fn step_back(by: Duration) -> ClockChange {
    ClockChange { step_ms: -step(by).step_ms, drift_ppm: 0 }
}

impl ClockChange {
    /// Makes the clock also run `ppm` parts per million fast, or slow if `ppm` is negative. The
    /// rate is clamped to ±100,000.
    #[must_use]
    pub const fn drift_ppm(mut self, ppm: i64) -> Self {
        self.drift_ppm = ppm;
        self
    }
}

/// A builder that schedules one fault at a given virtual time.
pub struct At {
    world: World,
    at: SimTime,
    lasts: Option<Duration>,
}

impl At {
    pub(super) fn new(world: World, time: Duration) -> Self {
        Self { world, at: SimTime::after(time), lasts: None }
    }

    /// Makes the fault end after `time`, instead of at `World::calm`.
    #[must_use]
    pub fn lasting(mut self, time: Duration) -> Self {
        self.lasts = Some(time);
        self
    }

    /// Blocks all traffic between the two groups of nodes, in both directions.
    pub fn partition(
        self,
        one: impl IntoIterator<Item = u32>,
        other: impl IntoIterator<Item = u32>,
    ) {
        self.fault(Fault::Cut {
            from: Vec::from_iter(one),
            to: Vec::from_iter(other),
            one_way: false,
        });
    }

    /// Blocks all traffic from the nodes in `from` to the nodes in `to`. The other direction still
    /// works.
    pub fn one_way(self, from: impl IntoIterator<Item = u32>, to: impl IntoIterator<Item = u32>) {
        self.fault(Fault::Cut {
            from: Vec::from_iter(from),
            to: Vec::from_iter(to),
            one_way: true,
        });
    }

    /// Makes all links lose the fraction `share` of their packets, from 0 to 1. Datagrams vanish,
    /// and stream segments are sent again after 200 ms, with the same odds of loss.
    pub fn loss(self, share: f64) {
        if !(0.0..=1.0).contains(&share) {
            self.world.warn(Mistake::Probability, format_args!("loss {share}"), self.at);
        }
        self.links(Quality::losing(share));
    }

    /// Adds `delay`, and a random time of up to `jitter`, to the latency of all links.
    pub fn delay(self, delay: Duration, jitter: Duration) {
        self.links(Quality { delay, jitter, ..Quality::default() });
    }

    /// Applies the loss, delay and damage in `quality` to all links.
    pub fn links(self, quality: Quality) {
        self.fault(Fault::Link { from: Vec::new(), to: Vec::new(), quality });
    }

    /// Pauses the process of `node`, so that it runs no timer, task or I/O.
    pub fn pause(self, node: u32) {
        self.fault(Fault::FullPause(node));
    }

    /// Blocks the network I/O of `node`. Its timers and tasks run, but its sends and receives wait.
    pub fn block_io(self, node: u32) {
        self.fault(Fault::IoBlock(node));
    }

    /// Crashes the process of `node`, by a [kill](At::kill) or a [power cut](At::power_off) as the
    /// seed chooses. It restarts after the time given to `lasting`, and otherwise stays dead.
    pub fn crash(self, node: u32) {
        self.fault(Fault::Crash { node, moves: false, keeps_clock: false });
    }

    /// Applies the step and the drift in `change` to the clock of `node`.
    pub fn clock(self, node: u32, change: ClockChange) {
        let ClockChange { step_ms, drift_ppm } = change;
        self.fault(Fault::Clock { node, step_ms, drift_ppm });
    }

    /// Makes `node` leave the cluster gracefully, and ends its process. It restarts after the time
    /// given to `lasting`, as in a rolling restart, and otherwise stays away.
    ///
    /// With [`World::processes`], it only asks the program to
    /// [terminate](super::Process::terminated).
    pub fn leave(self, node: u32) {
        self.fault(Fault::Leave(node));
    }

    /// Schedules any [`Fault`].
    pub fn fault(self, mut fault: Fault) {
        fault.sort_sides();

        let timed = Timed { at: self.at, until: self.until(), fault };
        self.world.orders(|orders| orders.faults.push(timed.into()));
    }

    /// Schedules any [`HostFault`] on the host with the index `node`.
    pub fn host_fault(self, node: u32, fault: HostFault) {
        let scheduled = Scheduled::of_host(self.at, self.until(), node, fault);
        self.world.orders(|orders| orders.faults.push(scheduled));
    }

    fn until(&self) -> SimTime {
        self.lasts.map_or(SimTime::NEVER, |lasts| self.at + lasts)
    }
}
