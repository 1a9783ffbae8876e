//! Checks, numbers and schedules the faults of a story.
//!
//! A replay token names faults by these numbers. They are not the indices in the cluster's plan,
//! because a fault that a replay omits still uses up a number.

use std::time::Duration;

use super::StoryRun;
use crate::base::host::HostId;
use crate::check::hosts::no_host;
use crate::check::world::Swarm;
use crate::checker::finding::Finding;
use crate::checker::{Check, Oracle, Violation};
use crate::fault::{Fault, Mistake, Scheduled, swarm};

/// The source of a fault.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    /// The story has scheduled the fault itself.
    Story,
    /// A swarm or a chaos has drawn the fault.
    Drawn,
}

impl StoryRun<'_> {
    /// Checks a fault that the story has scheduled itself, and adds it.
    pub(super) fn add_own_fault(&mut self, fault: Scheduled) -> Check {
        self.check_hosts_of(&fault.timed.fault)?;

        let hosts = self.cluster.setup.nodes;
        let is_past = fault.timed.at < self.cluster.engine.now();
        if let Some(mistake) = Mistake::of(&fault.timed.fault, hosts) {
            self.world.warn(mistake, &fault, fault.timed.at);
        } else if is_past {
            self.world.warn(Mistake::InThePast, &fault, fault.timed.at);
        }

        // `check` fails at its end if each partition of all seeds has an empty side.
        self.partitions.add(&fault.timed.fault);
        self.add(fault, Origin::Story);
        Ok(())
    }

    /// Fails if a fault of one host names a host that does not exist. Also fails if a fault between
    /// hosts has a side on which no host exists, unless the story tolerates that.
    fn check_hosts_of(&self, fault: &Fault) -> Check {
        let hosts = self.cluster.setup.nodes;
        let (from, to) = fault.hosts();
        let is_missing = |host: &HostId| host.index() >= hosts;

        if !fault.is_between_nodes() {
            let missing = from.into_iter().chain(to).filter(is_missing).max();
            let Some(host) = missing else { return Ok(()) };
            return Err(Violation { oracle: Oracle::Test, detail: no_host(host, hosts) });
        }

        // A fault between nodes has an effect as long as one host of each side exists. Hosts are
        // numbered without gaps, so it is enough to check the lowest host of a side.
        let mut lowest = [from, to].into_iter().filter_map(|side| side.into_iter().min());
        let Some(host) = lowest.find(is_missing) else { return Ok(()) };
        self.cluster.judge().fail_unless_tolerated(Finding::EmptyPartition, &no_host(host, hosts))
    }

    /// Draws the faults of a swarm that begins now and lasts for `span`, and adds them.
    pub(super) fn draw_swarm(&mut self, span: Duration, sort: Swarm) {
        let now = self.cluster.engine.now();
        let nodes = self.cluster.setup.nodes;
        let draw = match sort {
            Swarm::Usual => swarm::plan,
            Swarm::Odd => swarm::odd,
        };
        let plan =
            self.cluster.engine.with(|state| draw(&mut *state.env.random.choices, nodes, span));

        for timed in plan.faults {
            let fault = &timed.fault;
            // Skip `Ipv6`, which must be set before the simulation starts. Skip `Twin`, which would
            // share the state that users keep per node id, such as a disk.
            if !fault.is_operation() && !matches!(fault, Fault::Ipv6(_) | Fault::Twin { .. }) {
                self.add(Scheduled::from(timed).delayed_by(now.elapsed()), Origin::Drawn);
            }
        }
    }

    /// Numbers a fault, and schedules it. The replay token may omit, shorten or weaken the fault.
    pub(super) fn add(&mut self, mut scheduled: Scheduled, origin: Origin) {
        if self.cluster.processes.are_programs() {
            let possible = adapt_to_program(&scheduled.timed.fault);
            if origin == Origin::Story && possible.as_ref() != Some(&scheduled.timed.fault) {
                self.world.warn(Mistake::NeedsBuilder, &scheduled, scheduled.timed.at);
            }
            let Some(possible) = possible else { return };
            scheduled.timed.fault = possible;
        }

        let number = self.take_number(origin);
        if let Some(kept_faults) = &self.input.token.kept {
            let Some(kept) = kept_faults.iter().find(|kept| kept.number == number) else { return };
            scheduled = kept.applied(scheduled);
        }

        self.faults.insert(number, scheduled.clone());
        self.numbers_in_cluster.insert(number, self.cluster.faults.next_number());
        match origin {
            Origin::Drawn => self.cluster.schedule_drawn(scheduled),
            Origin::Story => self.cluster.schedule_own(scheduled),
        }
    }

    fn take_number(&mut self, origin: Origin) -> usize {
        let next = match origin {
            Origin::Story => &mut self.next_own_number,
            Origin::Drawn => &mut self.next_drawn_number,
        };
        let number = *next;
        *next += 1;
        number
    }
}

/// Adapts `fault` to a host whose program builds its own node. Removes the effects that need a
/// change to the node's builder, and returns `None` if the whole fault needs one.
fn adapt_to_program(fault: &Fault) -> Option<Fault> {
    match *fault {
        Fault::Twin { .. } | Fault::Foreign(_) => None,
        Fault::Crash { node, .. } => Some(Fault::Crash { node, moves: false, keeps_clock: false }),
        _ => Some(fault.clone()),
    }
}
