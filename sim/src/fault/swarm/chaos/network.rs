//! The faults of a chaos that concern the network.

use super::{MILLI, Planner, SECOND, Spot};
use crate::fault::{Answers, Fault, Nodes, Quality};

impl Planner<'_> {
    pub(super) fn packet_loss(&mut self, spot: Spot) {
        let mut quality = Quality::default();
        if self.draw.one_in(3) {
            let ranges = [(10_000, 100_000), (20_000, 300_000), (500_000, 1_000_000)];
            quality.burst = Some(ranges.map(|(least, most)| self.draw.parts(least, most)));
        } else {
            quality.loss = self.draw.parts(20_000, 500_000);
        }
        self.spoil_links(spot, quality);
    }

    pub(super) fn slow_link(&mut self, spot: Spot) {
        let mut quality = Quality::default();
        if self.draw.one_in(4) {
            quality.bandwidth = Some(self.draw.parts(2_000, 200_000));
        } else {
            quality.delay = self.draw.time(10 * MILLI, 2 * SECOND);
            quality.jitter = self.draw.time(MILLI, 800 * MILLI);
        }
        self.spoil_links(spot, quality);
    }

    /// Corrupts no datagram, because that would switch off the oracles of identity.
    pub(super) fn bad_datagrams(&mut self, spot: Spot) {
        let mut quality = Quality::default();
        let share = self.draw.parts(50_000, 500_000);
        match self.index(5) {
            0 => quality.duplicate = share,
            1 => quality.reorder = share,
            2 => quality.truncate = share / 3,
            3 => quality.mtu = Some(self.draw.parts(60, 1_400) as usize),
            _ => quality.no_datagrams = true,
        }
        self.spoil_links(spot, quality);
    }

    pub(super) fn bad_connections(&mut self, spot: Spot) {
        let mut quality = Quality::default();
        let share = self.draw.parts(50_000, 700_000);
        match self.index(6) {
            0 | 1 => quality.reset = share,
            2 | 3 => quality.half_open = share,
            4 => quality.opens_lost = true,
            _ => quality.no_streams = true,
        }
        self.spoil_links(spot, quality);
    }

    pub(super) fn partition(&mut self, spot: Spot) {
        let Some((from, to)) = self.sides(spot) else { return };
        let one_way = self.draw.one_in(4);
        if self.draw.one_in(5) {
            let every = self.draw.time(50 * MILLI, 6 * SECOND);
            self.add(spot.at, Fault::Flap { from, to, one_way, every });
        } else {
            self.add(spot.at, Fault::Cut { from, to, one_way });
        }
    }

    pub(super) fn bad_lookups(&mut self, Spot { at, host }: Spot) {
        if self.draw.one_in(3) {
            let answers = Answers::Slow(self.draw.time(100 * MILLI, 5 * SECOND));
            self.add(at, Fault::Names { node: host, answers });
        } else {
            self.add(at, Fault::LookupFails(host));
        }
    }

    /// Gives `quality` to the links from all targets, or to those between two sides.
    fn spoil_links(&mut self, spot: Spot, quality: Quality) {
        if self.draw.one_in(2) {
            let mut from = self.targets(spot.at);
            from.sort_unstable();
            self.add(spot.at, Fault::Link { from, to: Nodes::new(), quality });
        } else if let Some((from, to)) = self.sides(spot) {
            self.add(spot.at, Fault::Link { from, to, quality });
        }
    }

    /// Draws two groups of hosts, one of which has only targets. Returns `None` in a world of one
    /// host.
    fn sides(&mut self, spot: Spot) -> Option<(Nodes, Nodes)> {
        // The near side has the host of `spot`, and any number of the other targets except all.
        let mut near = self.shuffled_targets(spot.at);
        near.retain(|host| *host != spot.host);
        let companions = self.index(near.len().max(1));
        near.truncate(companions);
        near.push(spot.host);
        near.sort_unstable();

        let mut far = self.draw.others(&near);
        if far.is_empty() {
            return None;
        }

        // Sometimes the remaining hosts reach both sides.
        if self.draw.one_in(4) {
            far = vec![self.pick(&far)];
        }

        // The order decides the direction of a one-way fault.
        Some(if self.draw.one_in(2) { (far, near) } else { (near, far) })
    }
}
