//! The odd swarm: a random plan of rare faults of DNS, addresses, transports and clocks, mixed with
//! crashes and user operations.

use std::time::Duration;

use super::{Draw, MILLI, SECOND};
use crate::base::choices::Choices;
use crate::base::time::SimTime;
use crate::fault::{Addresses, Answers, Fault, Plan, Timed};

/// The offset of this swarm's family numbers, which keeps them apart from the ordinary swarm's.
const FAMILY_FIRST: u32 = 100;
/// Draws a random plan of rare faults for `nodes` nodes. Each fault ends within `span`, or never.
pub fn plan(choices: &mut dyn Choices, nodes: usize, span: Duration) -> Plan {
    let mut draw = Draw::new(choices, nodes, span, FAMILY_FIRST);
    draw.planes();
    draw.names();
    draw.addresses();
    draw.suspends();
    draw.crashes();
    draw.users();
    draw.restarts_behind();
    draw.impostors();
    draw.descriptors();
    Plan { faults: draw.faults }
}

impl Draw<'_> {
    fn planes(&mut self) {
        self.link(250_000, 2, |_, link| link.no_streams = true);
        self.link(250_000, 2, |_, link| link.no_datagrams = true);
        self.link(250_000, 2, |_, link| link.opens_lost = true);
        self.link(250_000, 2, |_, link| link.opens_refused = true);
        self.link(250_000, 2, |_, link| link.proxy = true);
        self.link(250_000, 1, |draw, link| link.reset = draw.parts(10_000, 300_000));
    }

    fn names(&mut self) {
        for kind in 0..5 {
            for _ in 0..self.family(200_000, 2) {
                let node = self.node();
                let answers = match kind {
                    0 => Answers::Partial,
                    1 => Answers::Changing,
                    2 => Answers::Foreign,
                    3 => Answers::Slow(self.time(MILLI, 20 * SECOND)),
                    _ => Answers::Never,
                };
                self.push_maybe_early(Fault::Names { node, answers });
            }
        }
    }

    fn addresses(&mut self) {
        for _ in 0..self.family(200_000, 3) {
            let node = self.node();
            self.faults.push(Timed {
                at: SimTime::ZERO,
                until: SimTime::NEVER,
                fault: Fault::Ipv6(node),
            });
        }

        for kind in 0..4 {
            for _ in 0..self.family(250_000, 2) {
                let node = self.node();
                let odd = match kind {
                    0 => Addresses::Nat(self.time(SECOND, 60 * SECOND)),
                    1 => Addresses::Other,
                    2 => Addresses::Mapped,
                    _ => Addresses::Moves,
                };
                self.push(SECOND, self.span, Fault::Addresses { node, odd });
            }
        }

        for _ in 0..self.family(200_000, 1) {
            let node = self.node();
            let by = self.node();
            if node != by {
                self.push(SECOND, self.span, Fault::TakeOver { node, by });
            }
        }
    }

    /// Draws restarts with a clock that is set back. It must run after the families above, so that
    /// saved seeds keep their family numbers.
    fn restarts_behind(&mut self) {
        for _ in 0..self.family(300_000, 2) {
            let node = self.node();
            let behind = Duration::from_millis(self.scale(1, 3_600_000));
            self.push(MILLI, self.span / 2, Fault::RestartBehind { node, behind });
        }
    }

    /// Draws `Twin` and `Foreign` faults. It must run after the families above, so that saved seeds
    /// keep their family numbers.
    fn impostors(&mut self) {
        for _ in 0..self.family(250_000, 1) {
            let node = self.node();
            let of = self.node();
            if node != of {
                self.push(SECOND, self.span / 2, Fault::Twin { node, of });
            }
        }

        for _ in 0..self.family(250_000, 1) {
            let node = self.node();
            self.push(SECOND, self.span / 2, Fault::Foreign(node));
        }
    }

    fn descriptors(&mut self) {
        for _ in 0..self.family(250_000, 2) {
            let node = self.node();
            self.push(SECOND, self.span, Fault::NoDescriptors(node));
        }
    }

    fn suspends(&mut self) {
        for _ in 0..self.family(400_000, 2) {
            let node = self.node();
            let wall_stops = self.one_in(2);
            self.push(50 * MILLI, self.span / 2, Fault::Suspend { node, wall_stops });
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::base::choices::{Seeded, Tape};
    use crate::fault::ODD_FAMILIES;

    #[test]
    fn benign_choices_plan_nothing() {
        assert_eq!(plan(&mut Tape::default(), 5, 60 * SECOND), Plan::default());
    }

    #[test]
    fn every_family_comes_up_and_plans_are_read_as_written() {
        let mut families = BTreeSet::new();
        for seed in 0..300 {
            let plan = plan(&mut Seeded::new(seed), 5, 60 * SECOND);
            families.extend(plan.faults.iter().map(|timed| timed.fault.family()));
            let json = serde_json::to_string(&plan).expect("plans are JSON");
            assert_eq!(Plan::parse(&json, 5), Ok(plan), "{json}");
        }
        for family in ODD_FAMILIES {
            assert!(families.contains(family), "{family}");
        }
    }
}
