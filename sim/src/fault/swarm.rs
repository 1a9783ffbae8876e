//! The swarm: a fault plan drawn from a seed. It has a random subset of the fault families, each
//! with a random intensity.

pub(crate) mod chaos;
mod odd;

use std::time::Duration;

pub use odd::plan as odd;

use crate::base::choices::{Choices, Key, Odds, Site};
use crate::base::clock::nanos;
use crate::base::time::SimTime;
use crate::fault::{Fault, MILD_PAUSE_MAX, Nodes, Plan, Quality, Timed};

const SECOND: Duration = Duration::from_secs(1);
const MILLI: Duration = Duration::from_millis(1);
/// The time before which most faults do not begin, so that the cluster can form.
const QUIET_START: Duration = Duration::from_secs(2);
/// The least number of nodes that a plan must not remove for ever.
const STAYING_MIN: usize = 2;

/// Draws a random fault plan for `nodes` nodes. Each fault ends within `span`, or never.
pub fn plan(choices: &mut dyn Choices, nodes: usize, span: Duration) -> Plan {
    let mut draw = Draw::new(choices, nodes, span, 0);
    draw.links();
    draw.cuts();
    draw.stops();
    draw.crashes();
    draw.clocks();
    draw.users();
    draw.streams();
    draw.names_and_offsets();
    Plan { faults: draw.faults }
}

/// Draws a plan of only mild faults, which also occur on healthy networks and hosts. None of them
/// excuses a death or prevents convergence ([`Plan::is_mild`]).
pub fn mild(choices: &mut dyn Choices, nodes: usize, span: Duration) -> Plan {
    let mut draw = Draw::new(choices, nodes, span, 0);
    draw.mild_links();
    draw.mild_hosts();
    Plan { faults: draw.faults }
}

struct Draw<'a> {
    choices: &'a mut dyn Choices,
    nodes: usize,
    span: Duration,
    /// The number of the story's call that draws. Only chaos counts its calls.
    call: u32,
    family: u32,
    nth: u32,
    /// The nodes that the plan removes for ever, by a leave or an endless fault.
    gone: Vec<u32>,
    faults: Vec<Timed>,
}

impl<'a> Draw<'a> {
    /// Starts an empty plan. The fault families that it draws are numbered from `family + 1`.
    fn new(choices: &'a mut dyn Choices, nodes: usize, span: Duration, family: u32) -> Self {
        let span = span.clamp(4 * SECOND, SimTime::NEVER.elapsed());
        Self { choices, nodes, span, call: 0, family, nth: 0, gone: Vec::new(), faults: Vec::new() }
    }

    /// Advances to the next fault family, and draws its number of faults: from 1 to `most` with a
    /// probability of `per_million` millionths, and otherwise 0.
    fn family(&mut self, per_million: u32, most: u32) -> u32 {
        self.family += 1;
        self.nth = 0;
        let key = Key { site: Site::Family, who: self.family, whom: 0, nth: 0 };
        self.choices.choose(key, Odds { per_million, most })
    }

    /// Draws a number uniformly from `least..=most`.
    fn number(&mut self, least: u64, most: u64) -> u64 {
        self.nth += 1;
        let key = Key { site: Site::Plan, who: self.family, whom: self.call, nth: self.nth };

        // A small range is drawn exactly, and a large one on a grid of 2^20 steps.
        let grid = (most - least).min(1 << 20);
        let step = self.choices.choose(key, Odds::up_to(u32::try_from(grid).unwrap_or(1 << 20)));
        least + (most - least) / grid.max(1) * u64::from(step)
    }

    /// Draws a number between `least` and `most` on a logarithmic scale, so that each power of two
    /// is equally likely.
    fn scale(&mut self, least: u64, most: u64) -> u64 {
        let doublings = u64::from((most / least.max(1)).max(1).ilog2());
        let shift = self.number(0, doublings);
        let low = least << shift;
        self.number(low, (low * 2).min(most.max(low)))
    }

    fn parts(&mut self, least: u64, most: u64) -> u32 {
        u32::try_from(self.scale(least, most)).unwrap_or(u32::MAX)
    }

    /// Draws a duration on a logarithmic scale.
    fn time(&mut self, least: Duration, most: Duration) -> Duration {
        Duration::from_nanos(self.scale(nanos(least), nanos(most)))
    }

    /// Draws a duration uniformly from `least..=most`.
    fn uniform_time(&mut self, least: Duration, most: Duration) -> Duration {
        Duration::from_nanos(self.number(nanos(least), nanos(most)))
    }

    /// Draws the beginning of a fault, after the quiet start and before the last fifth of the plan.
    fn beginning(&mut self) -> SimTime {
        SimTime::after(self.uniform_time(QUIET_START, self.span * 8 / 10))
    }

    /// Returns the time at which the plan ends.
    fn end(&self) -> SimTime {
        SimTime::after(self.span)
    }

    /// Draws a number with a magnitude from 1 to `most`, and a random sign.
    fn signed(&mut self, most: u64) -> i64 {
        let size = i64::try_from(self.scale(1, most)).unwrap_or(0);
        if self.one_in(2) { size } else { -size }
    }

    fn one_in(&mut self, count: u64) -> bool {
        self.number(0, count - 1) == count - 1
    }

    fn node(&mut self) -> u32 {
        let last = self.nodes as u64 - 1;
        u32::try_from(self.number(0, last)).unwrap_or(0)
    }

    /// Draws a sorted, non-empty subset of the nodes. It omits at least one node if there are
    /// several.
    fn some(&mut self) -> Nodes {
        let count = self.number(1, (self.nodes as u64 - 1).max(1));
        let mut nodes: Nodes = (0..count).map(|_| self.node()).collect();
        nodes.sort_unstable();
        nodes.dedup();
        nodes
    }

    fn others(&self, of: &Nodes) -> Nodes {
        let all = 0..u32::try_from(self.nodes).unwrap_or(u32::MAX);
        all.filter(|node| of.binary_search(node).is_err()).collect()
    }

    fn push(&mut self, shortest: Duration, longest: Duration, fault: Fault) {
        let at = self.beginning();
        let lasts = self.time(shortest, longest);

        // A third of the faults last until the calm (recovery phase), so that it has damage to
        // repair.
        let until = if self.one_in(3) { self.end() } else { (at + lasts).min(self.end()) };
        self.faults.push(Timed { at, until, fault });
    }

    /// Adds an endless `fault` that removes `node` from the healthy nodes. Does nothing if the node
    /// is already removed, or if fewer than `STAYING_MIN` nodes would remain.
    fn push_for_ever(&mut self, node: u32, fault: Fault) {
        if self.gone.contains(&node) || self.nodes - self.gone.len() <= STAYING_MIN {
            return;
        }

        self.gone.push(node);
        let at = self.beginning();
        self.faults.push(Timed { at, until: SimTime::NEVER, fault });
    }

    /// Adds `fault`. With a probability of one half it begins at time 0, before the cluster has
    /// formed.
    fn push_maybe_early(&mut self, fault: Fault) {
        if self.one_in(2) {
            let until = SimTime::after(self.time(100 * MILLI, self.span));
            self.faults.push(Timed { at: SimTime::ZERO, until, fault });
        } else {
            self.push(SECOND, self.span, fault);
        }
    }

    /// Draws the next family as up to `most` link faults, with a probability of `per_million`
    /// millionths. `spoil` sets the bad quality of each link.
    fn link(&mut self, per_million: u32, most: u32, spoil: impl Fn(&mut Self, &mut Quality)) {
        for _ in 0..self.family(per_million, most) {
            let mut quality = Quality::default();
            spoil(self, &mut quality);

            let is_everywhere = self.one_in(2);
            let (from, to) =
                if is_everywhere { (Vec::new(), Vec::new()) } else { (self.some(), self.some()) };
            self.push(SECOND, self.span, Fault::Link { from, to, quality });
        }
    }

    fn links(&mut self) {
        self.link(400_000, 2, |draw, link| link.loss = draw.parts(1_000, 400_000));
        self.link(200_000, 2, |draw, link| {
            let ranges = [(1_000, 50_000), (20_000, 300_000), (500_000, 1_000_000)];
            link.burst = Some(ranges.map(|(least, most)| draw.parts(least, most)));
        });
        self.link(300_000, 2, |draw, link| {
            link.delay = draw.time(MILLI, 800 * MILLI);
            link.jitter = draw.time(MILLI, 800 * MILLI);
        });
        self.link(300_000, 1, |draw, link| link.duplicate = draw.parts(1_000, 400_000));
        self.link(300_000, 1, |draw, link| link.reorder = draw.parts(1_000, 400_000));
        // Corruption is rare, because it switches off the oracles of identity: without a key, a
        // flipped bit can forge a claim.
        self.link(60_000, 1, |draw, link| link.corrupt = draw.parts(1_000, 100_000));
        self.link(200_000, 1, |draw, link| link.truncate = draw.parts(1_000, 200_000));
        self.link(150_000, 1, |draw, link| link.mtu = Some(draw.parts(60, 1_400) as usize));
        self.link(150_000, 1, |_, link| link.no_datagrams = true);
    }

    fn mild_links(&mut self) {
        self.link(700_000, 2, |draw, link| link.loss = draw.parts(1_000, 50_000).min(50_000));
        self.link(500_000, 1, |draw, link| {
            link.delay = draw.time(MILLI, 20 * MILLI);
            link.jitter = draw.time(MILLI, 10 * MILLI);
        });
        self.link(500_000, 1, |draw, link| link.duplicate = draw.parts(1_000, 200_000));
        self.link(500_000, 1, |draw, link| link.reorder = draw.parts(1_000, 200_000));
    }

    fn mild_hosts(&mut self) {
        for _ in 0..self.family(500_000, 2) {
            self.clock(60_000, 500);
        }

        for _ in 0..self.family(700_000, 1) {
            let node = self.node();
            let at = self.beginning();
            let lasts = self.time(50 * MILLI, MILD_PAUSE_MAX).min(MILD_PAUSE_MAX);
            let until = (at + lasts).min(self.end());
            self.faults.push(Timed { at, until, fault: Fault::FullPause(node) });
        }
    }

    fn cuts(&mut self) {
        for _ in 0..self.family(350_000, 3) {
            let from = self.some();
            let to = self.others(&from);
            self.push(200 * MILLI, self.span, Fault::Cut { from, to, one_way: false });
        }

        for _ in 0..self.family(350_000, 3) {
            let (from, to) = if self.one_in(2) {
                let from = self.some();
                let to = self.others(&from);
                (from, to)
            } else {
                (vec![self.node()], vec![self.node()])
            };
            if from != to {
                self.push(200 * MILLI, self.span, Fault::Cut { from, to, one_way: true });
            }
        }
    }

    fn stops(&mut self) {
        for stop in [Fault::FullPause, Fault::IoBlock] {
            for _ in 0..self.family(300_000, 3) {
                let node = self.node();
                if self.one_in(8) {
                    self.push_for_ever(node, stop(node));
                } else {
                    self.push(50 * MILLI, self.span / 2, stop(node));
                }
            }
        }
    }

    fn crashes(&mut self) {
        for _ in 0..self.family(500_000, 4) {
            let node = self.node();
            let moves = self.one_in(4);
            let keeps_clock = self.one_in(2);
            let fault = Fault::Crash { node, moves, keeps_clock };

            if self.one_in(4) {
                self.push_for_ever(node, fault);
            } else {
                self.push(MILLI, self.span / 2, fault);
            }
        }
    }

    fn clocks(&mut self) {
        for _ in 0..self.family(400_000, 3) {
            self.clock(3_600_000, 2_000);
        }
    }

    fn clock(&mut self, ms_max: u64, ppm_max: u64) {
        let node = self.node();
        let step_ms = self.signed(ms_max);
        let drift_ppm = self.signed(ppm_max);
        self.push(SECOND, self.span, Fault::Clock { node, step_ms, drift_ppm });
    }

    fn users(&mut self) {
        for _ in 0..self.family(250_000, 2) {
            let node = self.node();
            self.push_for_ever(node, Fault::Leave(node));
        }

        for _ in 0..self.family(500_000, 12) {
            let node = self.node();
            let fault = if self.one_in(2) { Fault::Metadata(node) } else { Fault::Broadcast(node) };
            self.push(MILLI, SECOND, fault);
        }

        for _ in 0..self.family(300_000, 3) {
            let node = self.node();
            self.push(SECOND, self.span, Fault::EarlyTimers(node));
        }
    }

    /// Draws faults of bandwidth and streams, flapping partitions and slow readers. It must run
    /// after the families above, so that saved seeds keep their family numbers.
    fn streams(&mut self) {
        self.link(200_000, 1, |draw, link| link.bandwidth = Some(draw.parts(2_000, 200_000)));
        self.link(200_000, 1, |draw, link| link.half_open = draw.parts(10_000, 500_000));
        self.link(200_000, 1, |draw, link| link.reset = draw.parts(10_000, 800_000));

        for _ in 0..self.family(200_000, 2) {
            let from = self.some();
            let to = self.others(&from);
            let every = self.time(10 * MILLI, 16 * SECOND);
            let one_way = self.one_in(3);
            self.push(SECOND, self.span, Fault::Flap { from, to, one_way, every });
        }

        for _ in 0..self.family(200_000, 2) {
            let node = self.node();
            let every = self.time(MILLI, 1_000 * MILLI);
            self.push(200 * MILLI, self.span / 2, Fault::SlowReader { node, every });
        }
    }

    fn names_and_offsets(&mut self) {
        for _ in 0..self.family(250_000, 3) {
            let node = self.node();
            let ms = self.signed(3_600_000);
            self.faults.push(Timed {
                at: SimTime::ZERO,
                until: SimTime::NEVER,
                fault: Fault::Offset { node, ms },
            });
        }

        for _ in 0..self.family(250_000, 3) {
            let node = self.node();
            self.push_maybe_early(Fault::LookupFails(node));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::base::choices::{Seeded, Tape};
    use crate::fault::FAMILIES;

    #[test]
    fn benign_choices_plan_nothing() {
        assert_eq!(plan(&mut Tape::default(), 5, 60 * SECOND), Plan::default());
    }

    #[test]
    fn every_family_comes_up_and_ends_in_time() {
        let mut families = BTreeSet::new();
        for seed in 0..300 {
            let plan = plan(&mut Seeded::new(seed), 5, 60 * SECOND);
            for timed in &plan.faults {
                families.insert(timed.fault.family());
                let is_from_start =
                    matches!(timed.fault, Fault::Offset { .. } | Fault::LookupFails(_));
                assert!(timed.at >= SimTime::after(QUIET_START) || is_from_start, "{timed:?}");
                assert!(timed.at < timed.until, "{timed:?}");
                assert!(
                    timed.until <= SimTime::after(60 * SECOND) || timed.until == SimTime::NEVER,
                    "{timed:?}"
                );
                assert!(timed.fault.node().is_none_or(|node| node < 5));
            }
        }
        assert_eq!(families, BTreeSet::from(FAMILIES));
    }
}
